//! Registry credentials, and how they answer an authentication challenge.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Uri};
use kube_node_seam::RegistryAuth;
use sha2::{Digest, Sha256};

use super::RegistryError;
use super::challenge::AuthChallenge;
use super::endpoint::{RegistryEndpoint, Resource};
use super::redirect::{authority, is_redirect_allowed};
use super::token::TokenRequest;
use super::token_cache::{CachedAuthHeader, TokenCacheKey};
use super::transport::{RegistryHttpClient, authorization_header};

/// The credentials used for an image pull.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Credentials {
    /// No credentials.
    Anonymous,
    /// The base64-encoded `user:password` of a Basic `Authorization` header.
    Basic(String),
    /// An identity token, which a token service accepts as an OAuth refresh token.
    Identity(String),
    /// A bearer token sent directly to the registry.
    RegistryToken(String),
}

/// Prints only the kind of credentials, never the secret.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Anonymous => "Anonymous",
            Self::Basic(_) => "Basic",
            Self::Identity(_) => "Identity",
            Self::RegistryToken(_) => "Token",
        })
    }
}

impl Credentials {
    /// Picks the first credential that is set: registry token, identity token, then username and password.
    pub(super) fn new(auth: Option<&RegistryAuth>) -> Self {
        match auth {
            Some(auth) if !auth.registry_token.is_empty() => Self::RegistryToken(auth.registry_token.clone()),
            Some(auth) if !auth.identity_token.is_empty() => Self::Identity(auth.identity_token.clone()),
            Some(auth) if !auth.username.is_empty() => {
                Self::Basic(STANDARD.encode(format!("{}:{}", auth.username, auth.password)))
            }
            _ => Self::Anonymous,
        }
    }

    /// Returns the token cache key for these credentials and this endpoint. The key contains no secret.
    pub(super) fn cache_key(&self, request_uri: &Uri, endpoint: &RegistryEndpoint) -> TokenCacheKey {
        let (kind, secret) = match self {
            Self::Anonymous => ("anonymous", ""),
            Self::Basic(secret) => ("basic", secret.as_str()),
            Self::Identity(secret) => ("identity", secret.as_str()),
            Self::RegistryToken(secret) => ("token", secret.as_str()),
        };
        let is_secure = request_uri.scheme_str() == Some("https");
        let repository_url = endpoint.url(is_secure, Resource::Repository);

        TokenCacheKey {
            // After a redirect, the request goes to another host than the endpoint's.
            repository: format!("{repository_url} {}", authority(request_uri)),
            credentials_digest: Sha256::digest(format!("{kind} {secret}")).into(),
        }
    }

    /// Returns the `Authorization` header to send without waiting for a challenge, if any.
    pub(super) fn preemptive_header(&self) -> Option<HeaderValue> {
        match self {
            // A token that is no valid header value is left out, so the registry sees an anonymous request.
            Self::RegistryToken(token) => authorization_header("Bearer", token).ok(),
            _ => None,
        }
    }

    /// Responds to the authentication challenge for `request_uri`. Returns `None` if these credentials do not
    /// fit its scheme.
    pub(super) async fn authorize(
        &self,
        transport: &RegistryHttpClient,
        challenge: &AuthChallenge,
        request_uri: &Uri,
        repository: &str,
    ) -> Result<Option<CachedAuthHeader>, RegistryError> {
        match (challenge, self) {
            (AuthChallenge::Basic, Self::Basic(secret)) => {
                Ok(Some(CachedAuthHeader::new("Basic", secret, None)?))
            }
            (AuthChallenge::Basic, _) => Ok(None),
            // The token was sent with the request, so the registry has already rejected it.
            (AuthChallenge::Bearer { .. }, Self::RegistryToken(_)) => Ok(None),
            (AuthChallenge::Bearer { realm, service, scope, .. }, _) => {
                let request = TokenRequest {
                    realm: parse_realm(realm, request_uri)?,
                    service: service.as_deref(),
                    scopes: with_pull_scope(scope.as_deref(), repository),
                };
                Ok(Some(request.fetch(transport, self).await?))
            }
        }
    }
}

/// Parses the URL of a token service. It receives the credentials, so it must be as safe as a redirect's target.
fn parse_realm(realm: &str, request_uri: &Uri) -> Result<Uri, RegistryError> {
    let Ok(uri) = realm.parse::<Uri>() else {
        return Err(RegistryError::Content(format!("no token service at {realm:?}")));
    };
    if !is_redirect_allowed(request_uri, &uri) {
        return Err(RegistryError::Content(format!("the token service {uri} is not safe")));
    }
    Ok(uri)
}

/// Returns the challenge's scopes and that for pulling from the repository, separated by spaces.
fn with_pull_scope(requested: Option<&str>, repository: &str) -> String {
    let pull = format!("repository:{repository}:pull");
    let mut scopes: Vec<&str> =
        requested.unwrap_or_default().split_whitespace().filter(|scope| *scope != pull).collect();
    scopes.push(&pull);
    scopes.join(" ")
}
