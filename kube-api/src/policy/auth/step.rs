//! The entries that configure the authorizer chain.

use std::sync::Arc;

use super::{AuthorizationMode, Authorizer};

/// One entry in the ordered authorizer chain.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum AuthorizationStep {
    /// A built-in authorization mode.
    Mode(AuthorizationMode),
    /// A custom authorizer, or a [`WebhookAuthorizer`](super::WebhookAuthorizer).
    Own(Arc<dyn Authorizer>),
}

impl From<AuthorizationMode> for AuthorizationStep {
    fn from(mode: AuthorizationMode) -> Self {
        Self::Mode(mode)
    }
}

impl From<Arc<dyn Authorizer>> for AuthorizationStep {
    fn from(authorizer: Arc<dyn Authorizer>) -> Self {
        Self::Own(authorizer)
    }
}

/// Whether the authorizer chain contains the given mode.
pub(crate) fn has_mode(steps: &[AuthorizationStep], expected: AuthorizationMode) -> bool {
    steps.iter().any(|step| matches!(step, AuthorizationStep::Mode(mode) if *mode == expected))
}
