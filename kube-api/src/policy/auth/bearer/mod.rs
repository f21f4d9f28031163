//! The [`TokenAuthenticator`] trait, and the bearer token authenticators that need no remote call.

mod bootstrap;
mod secret_hasher;
mod static_tokens;

use std::fmt::Debug;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_http::user::User;
use kube_api_pki::token::TokenError;
use kube_api_schema::object::text;
use serde_json::Value;

pub(super) use bootstrap::BootstrapTokens;
pub use static_tokens::{StaticTokens, StaticTokensError};

/// Authenticates bearer tokens. Called for every request with a token that no earlier authenticator accepted.
///
/// This authenticator accepts an application's session tokens:
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// # use std::collections::HashMap;
/// use kube_api::auth::{Authentication, TokenAuthenticator, TokenOwner};
/// use kube_api::token::TokenError;
/// use kube_api::{ApiServer, Body, User, async_trait};
/// use tower::ServiceExt;
///
/// #[derive(Debug)]
/// struct Sessions(HashMap<String, User>);
///
/// #[async_trait]
/// impl TokenAuthenticator for Sessions {
///     async fn authenticate(&self, token: &str, _audiences: &[String]) -> Result<Option<TokenOwner>, TokenError> {
///         Ok(self.0.get(token).cloned().map(TokenOwner::new))
///     }
/// }
///
/// let sessions = HashMap::from([("7f3a9c".to_owned(), User::new("ann", ["developers"]))]);
/// let mut authentication = Authentication::default();
/// authentication.tokens.push(Arc::new(Sessions(sessions)));
/// let store = Arc::new(kube_store::MemoryStore::new());
/// let server = ApiServer::builder(store).authentication(authentication).build().await?;
///
/// for (header, status) in [("Bearer 7f3a9c", 200), ("Bearer unknown", 401)] {
///     let request = http::Request::get("/api").header("authorization", header).body(Body::empty())?;
///     assert_eq!(server.clone().oneshot(request).await?.status(), status);
/// }
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait TokenAuthenticator: Send + Sync + Debug + 'static {
    /// Returns the owner of a token that is valid for one of `audiences`, or `None` to pass an unrecognized
    /// token to the next authenticator. The server itself adds the group `system:authenticated`.
    ///
    /// # Errors
    /// Returns the reason why a recognized token is rejected; the next authenticator is still tried. The
    /// reason appears in logs and TokenReview responses, so it must not contain the token.
    async fn authenticate(&self, token: &str, audiences: &[String])
    -> Result<Option<TokenOwner>, TokenError>;
}

/// The user and audiences of an authenticated token.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenOwner {
    /// The user that the token authenticates as.
    pub user: User,
    /// The audiences that the token is valid for. `None` means that the token names no audience, so the
    /// server's own audiences apply.
    pub audiences: Option<Vec<String>>,
}

impl TokenOwner {
    /// Creates the owner of a token that names no audiences.
    pub fn new(user: User) -> Self {
        Self { user, audiences: None }
    }

    /// Sets the audiences that the token is valid for.
    #[must_use]
    pub fn with_audiences(self, audiences: Vec<String>) -> Self {
        Self { audiences: Some(audiences), ..self }
    }
}

/// Returns a value from a Secret's `data`, decoded as UTF-8.
pub(super) fn secret_data(secret: &Value, key: &str) -> Option<String> {
    let bytes = STANDARD.decode(text(secret, &format!("/data/{key}"))).ok()?;
    String::from_utf8(bytes).ok()
}
