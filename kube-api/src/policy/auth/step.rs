use std::sync::Arc;

use super::{AuthorizationMode, Authorizer};

/// One of those who decide, in their order.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum AuthorizationStep {
    /// One that the server brings along.
    Mode(AuthorizationMode),
    /// A program's own, or a [`WebhookAuthorizer`](super::WebhookAuthorizer).
    Own(Arc<dyn Authorizer>),
}

impl From<AuthorizationMode> for AuthorizationStep {
    fn from(mode: AuthorizationMode) -> Self {
        Self::Mode(mode)
    }
}

impl From<Arc<dyn Authorizer>> for AuthorizationStep {
    fn from(own: Arc<dyn Authorizer>) -> Self {
        Self::Own(own)
    }
}

/// Whether one of the steps is this mode.
pub(crate) fn has(steps: &[AuthorizationStep], wanted: AuthorizationMode) -> bool {
    steps.iter().any(|step| matches!(step, AuthorizationStep::Mode(mode) if *mode == wanted))
}
