//! Servers that are asked whose a token is, or what somebody may do.
//!
//! Both are described by a kubeconfig and get a review, which they send back answered ([`ask`]). What they said is good for a while
//! ([`answers`]).

mod answers;
mod ask;
mod conditions;
mod file;
mod review;
mod rights;
mod tokens;

use std::str::FromStr;

pub use file::AuthorizationConfiguration;
pub use rights::{WebhookAuthorizer, WebhookSettings};
pub use tokens::TokenWebhook;

/// The version of the reviews that a server understands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReviewVersion {
    /// `v1`.
    #[default]
    V1,
    /// `v1beta1`, which upstream's flags choose unless they say otherwise.
    V1beta1,
}

/// Another word than the version of a review.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unsupported version {0:?}: expected v1 or v1beta1")]
pub struct UnknownVersion(String);

impl ReviewVersion {
    fn name(self) -> &'static str {
        match self {
            Self::V1 => "v1",
            Self::V1beta1 => "v1beta1",
        }
    }
}

impl FromStr for ReviewVersion {
    type Err = UnknownVersion;

    fn from_str(name: &str) -> Result<Self, UnknownVersion> {
        let known = [Self::V1, Self::V1beta1].into_iter().find(|version| version.name() == name);
        known.ok_or_else(|| UnknownVersion(name.to_owned()))
    }
}
