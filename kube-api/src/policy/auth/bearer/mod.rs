//! Whose a bearer token is: the seam, and those who know it without asking anybody.

mod bootstrap;
mod listed;
mod seal;

use std::fmt::Debug;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_pki::token::TokenError;
use kube_api_schema::object::text;
use kube_api_storage::user::User;
use serde_json::Value;

pub(super) use bootstrap::BootstrapTokens;
pub use listed::{StaticTokens, StaticTokensError};

/// Knows whose some bearer tokens are. A call is made for every request that carries a token which nobody before knew.
#[async_trait]
pub trait TokenAuthenticator: Send + Sync + Debug + 'static {
    /// The owner of a token that is good for one of these audiences; `None` if it is no token of this authenticator's, so that others are
    /// asked. The server itself adds the group `system:authenticated`.
    ///
    /// # Errors
    /// Why a token that would be this authenticator's is refused; others are asked all the same. The reason reaches the log and whoever may
    /// review tokens, so it must not contain the token.
    async fn authenticate(&self, token: &str, audiences: &[String])
    -> Result<Option<TokenOwner>, TokenError>;
}

/// Whose a token is.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenOwner {
    /// The owner.
    pub user: User,
    /// Whom the token may be shown to; `None`: the server's own audiences, since the token says nothing of any.
    pub audiences: Option<Vec<String>>,
}

impl TokenOwner {
    /// The owner of a token that knows no audiences.
    pub fn new(user: User) -> Self {
        Self { user, audiences: None }
    }

    /// Sets the audiences that the token is valid for.
    #[must_use]
    pub fn with_audiences(self, audiences: Vec<String>) -> Self {
        Self { audiences: Some(audiences), ..self }
    }
}

/// A text in a Secret.
pub(super) fn data(secret: &Value, key: &str) -> Option<String> {
    let bytes = STANDARD.decode(text(secret, &format!("/data/{key}"))).ok()?;
    String::from_utf8(bytes).ok()
}
