//! Token authentication webhooks and authorization webhooks.
//!
//! Both kinds of webhook are configured by a kubeconfig, receive a TokenReview or SubjectAccessReview and
//! return it with a status ([`send`]). Responses are cached with a TTL ([`cache`]).

mod authorizer;
mod cache;
mod conditions;
mod file;
mod review;
mod send;
mod tokens;

use std::str::FromStr;

use super::ConfigurationError;

pub use authorizer::{WebhookAuthorizer, WebhookSettings};
pub use file::AuthorizationConfiguration;
pub use tokens::TokenWebhook;

/// The API version of the reviews sent to a webhook.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReviewVersion {
    /// `v1`.
    #[default]
    V1,
    /// `v1beta1`, the default of upstream's command-line flags.
    V1beta1,
}

impl ReviewVersion {
    fn name(self) -> &'static str {
        match self {
            Self::V1 => "v1",
            Self::V1beta1 => "v1beta1",
        }
    }
}

impl FromStr for ReviewVersion {
    type Err = ConfigurationError;

    fn from_str(name: &str) -> Result<Self, ConfigurationError> {
        match name {
            "v1" => Ok(Self::V1),
            "v1beta1" => Ok(Self::V1beta1),
            _ => Err(ConfigurationError::UnknownName(format!(
                "unsupported version {name:?}: expected v1 or v1beta1"
            ))),
        }
    }
}
