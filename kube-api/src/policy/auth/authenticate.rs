//! Authenticates a request as a user.

use std::ops::Deref;
use std::sync::Arc;

use async_trait::async_trait;
use http::header::AUTHORIZATION;
use http::request::Parts;
use kube_api_http::user::{AUTHENTICATED, InProcessUser, User};
use kube_api_pki::token::TokenError;
use kube_api_schema::error::{Error, Result};
use serde_json::Value;

use super::account::{AccountTokenError, AuthenticatedToken, ServiceAccountAuthenticator};
use super::bearer::BootstrapTokens;
use super::credential::bearer_token;
use super::{Anonymous, Authentication, RequestHeaders, TokenAuthenticator, TokenOwner, format_error_list};
use crate::catalog::ApiStateReader;
use crate::net::serve::{CertificateInfo, ClientCertificate, FrontProxyCertificate, RejectedCertificate};
use crate::policy::admission::AuditAnnotations;

/// The storage access that authentication needs: reads, and the one write that records the use of a legacy token.
#[async_trait]
pub(crate) trait AuthnStorage: Deref<Target = ApiStateReader> + Sync {
    /// Applies a JSON merge patch to a Secret, as the server itself.
    async fn patch_secret(&self, namespace: &str, name: &str, patch: Value) -> Result<()>;
}

/// The request authenticator. Tries, in order: an in-process caller, front proxy headers, the client
/// certificate and the bearer token.
#[derive(Debug)]
pub(crate) struct Authenticator {
    pub(crate) tokens: Option<ServiceAccountAuthenticator>,
    pub(crate) headers: RequestHeaders,
    /// The authenticators for bearer tokens other than service account tokens.
    token_authenticators: Vec<Arc<dyn TokenAuthenticator>>,
    anonymous: Anonymous,
    /// The API server's own audiences.
    audiences: Vec<String>,
}

/// The reason why no authenticator accepts a bearer token. Its message is a TokenReview's `status.error`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidBearerToken {
    #[error("invalid bearer token")]
    Unrecognized,
    /// Each authenticator that recognized the token has rejected it.
    #[error("{}", format_error_list(.0))]
    Rejected(Vec<TokenError>),
}

impl Authenticator {
    pub(crate) async fn start(
        reader: &ApiStateReader,
        settings: Authentication,
        headers: RequestHeaders,
    ) -> Result<Self> {
        let Authentication { anonymous, bootstrap_tokens, service_accounts, tokens: custom, file } = settings;
        let mut token_authenticators: Vec<Arc<dyn TokenAuthenticator>> = Vec::new();
        if bootstrap_tokens {
            token_authenticators.push(Arc::new(BootstrapTokens::start(reader).await?));
        }
        token_authenticators.extend(custom);
        if let Some(file) = file {
            token_authenticators.push(file.into_authenticator());
        }

        let tokens = ServiceAccountAuthenticator::start(&reader.config, service_accounts).await?;
        Ok(Self {
            tokens,
            headers,
            token_authenticators,
            anonymous,
            audiences: reader.config.audiences.clone(),
        })
    }

    /// Authenticates a request. Adds any audit annotations to its extensions, and removes the `Authorization`
    /// header so that no backend sees the token.
    pub(crate) async fn authenticate(&self, parts: &mut Parts, objects: &dyn AuthnStorage) -> Result<User> {
        if let Some(InProcessUser(user)) = parts.extensions.get() {
            parts.headers.remove(AUTHORIZATION);
            return Ok(user.clone());
        }

        if let Some(FrontProxyCertificate(proxy)) = parts.extensions.get() {
            return self.headers.user(&proxy.common_name, &parts.headers).map_err(|error| {
                tracing::debug!(%error, "front proxy authentication failed");
                Error::Unauthorized
            });
        }

        if let Some(certificate) = parts.extensions.get::<ClientCertificate>() {
            return certificate_user(certificate, parts.extensions.get());
        }

        let Some(token) = bearer_token(&parts.headers) else { return self.anonymous(parts) };
        let accepted = Box::pin(self.authenticate_token(&token, &[], objects)).await?.map_err(|reason| {
            tracing::debug!(%reason, "bearer token authentication failed");
            Error::Unauthorized
        })?;

        parts.headers.remove(AUTHORIZATION);
        if !accepted.audit_annotations.is_empty() {
            parts.extensions.insert(AuditAnnotations(accepted.audit_annotations));
        }
        Ok(accepted.owner.user)
    }

    /// Authenticates a request as anonymous, if that is allowed. A client with a rejected certificate fails
    /// instead.
    fn anonymous(&self, parts: &Parts) -> Result<User> {
        if let Some(RejectedCertificate(reason)) = parts.extensions.get() {
            tracing::debug!(%reason, "client certificate authentication failed");
            return Err(Error::Unauthorized);
        }
        let is_allowed = match &self.anonymous {
            Anonymous::Everywhere => true,
            Anonymous::Paths(paths) => paths.iter().any(|path| path == parts.uri.path()),
            Anonymous::Nowhere => false,
        };
        if is_allowed { Ok(User::anonymous()) } else { Err(Error::Unauthorized) }
    }

    /// Authenticates a bearer token for `audiences`, which default to the server's own. Returns its user and
    /// valid audiences, or the reason why it is invalid.
    ///
    /// The outer error means that the objects that a token is bound to could not be read.
    pub(crate) async fn authenticate_token(
        &self,
        token: &str,
        audiences: &[String],
        objects: &dyn AuthnStorage,
    ) -> Result<Result<AuthenticatedToken, InvalidBearerToken>> {
        let requested = if audiences.is_empty() { &self.audiences } else { audiences };

        // A rejection is not final, because a later authenticator may accept the token.
        let mut rejections = Vec::new();
        if let Some(tokens) = &self.tokens {
            match tokens.authenticate(token, requested, objects).await {
                Ok(Some(accepted)) => return Ok(Ok(accepted)),
                Ok(None) => {}
                Err(AccountTokenError::Rejected(error)) => rejections.push(error),
                Err(AccountTokenError::Storage(error)) => return Err(error),
            }
        }

        for authenticator in &self.token_authenticators {
            match authenticator.authenticate(token, requested).await {
                Ok(Some(owner)) => match self.restrict_audiences(owner, requested) {
                    Ok(owner) => return Ok(Ok(AuthenticatedToken::from(with_authenticated_group(owner)))),
                    Err(error) => rejections.push(error),
                },
                Ok(None) => {}
                Err(error) => rejections.push(error),
            }
        }

        if rejections.is_empty() {
            return Ok(Err(InvalidBearerToken::Unrecognized));
        }
        Ok(Err(InvalidBearerToken::Rejected(rejections)))
    }

    /// Restricts a token's audiences, which default to the server's own, to the requested ones. Fails if they do
    /// not overlap.
    fn restrict_audiences(&self, owner: TokenOwner, requested: &[String]) -> Result<TokenOwner, TokenError> {
        let token_audiences = owner.audiences.as_ref().unwrap_or(&self.audiences);
        let valid_audiences: Vec<String> =
            requested.iter().filter(|audience| token_audiences.contains(audience)).cloned().collect();
        if valid_audiences.is_empty() && !requested.is_empty() {
            return Err(TokenError::Audience);
        }
        Ok(owner.with_audiences(valid_audiences))
    }
}

/// Returns the user of a verified client certificate. Fails if the certificate's UID is invalid.
fn certificate_user(certificate: &ClientCertificate, info: Option<&CertificateInfo>) -> Result<User> {
    let mut user = User::new(certificate.common_name.clone(), certificate.organizations.iter().cloned());
    let Some(CertificateInfo { id, uid, .. }) = info else { return Ok(user) };

    match uid {
        Ok(Some(uid)) => user.uid.clone_from(uid),
        Ok(None) => {}
        Err(error) => {
            tracing::debug!(%error, "client certificate authentication failed");
            return Err(Error::Unauthorized);
        }
    }
    user.extra.insert("authentication.kubernetes.io/credential-id".to_owned(), vec![id.to_string()]);
    Ok(user)
}

/// Adds the group `system:authenticated` to a token's user, unless the user is explicitly unauthenticated.
fn with_authenticated_group(mut owner: TokenOwner) -> TokenOwner {
    let groups = &mut owner.user.groups;
    if !groups.iter().any(|group| group == AUTHENTICATED || group == "system:unauthenticated") {
        groups.push(AUTHENTICATED.to_owned());
    }
    owner
}
