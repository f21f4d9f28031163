//! From a request to a user.

use std::ops::Deref;
use std::sync::Arc;

use async_trait::async_trait;
use http::header::AUTHORIZATION;
use http::request::Parts;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::user::AUTHENTICATED;
use kube_api_storage::user::InProcess;
use kube_api_storage::user::User;
use serde_json::Value;

use super::account::{Accepted, Tokens};
use super::bearer::BootstrapTokens;
use super::credential::bearer;
use super::{Anonymous, Authentication, AuthenticationFile, RequestHeaders, TokenAuthenticator};
use crate::catalog::Reader;
use crate::net::serve::{ClientCertificate, Credential, FrontProxy, RejectedCertificate};
use crate::policy::admission::AuditAnnotations;

/// What authentication needs of a server: reads, and the one write that records the use of a legacy token.
#[async_trait]
pub(crate) trait Objects: Deref<Target = Reader> + Sync {
    /// Applies a JSON merge patch to a Secret, as the server itself.
    async fn patch_secret(&self, namespace: &str, name: &str, patch: Value) -> Result<()>;
}

/// Tries, in this order: the caller in this process, whom a front proxy names, the client's certificate, the bearer token.
#[derive(Debug)]
pub(crate) struct Authenticator {
    pub(crate) tokens: Option<Tokens>,
    pub(crate) headers: RequestHeaders,
    /// Who else knows tokens.
    others: Vec<Arc<dyn TokenAuthenticator>>,
    anonymous: Anonymous,
    /// The server's own audiences.
    audiences: Vec<String>,
}

impl Authenticator {
    pub(crate) async fn start(
        reader: &Reader,
        settings: Authentication,
        headers: RequestHeaders,
    ) -> Result<Self> {
        let Authentication { anonymous, bootstrap_tokens, service_accounts, tokens: own, file } = settings;
        let mut others: Vec<Arc<dyn TokenAuthenticator>> = Vec::new();
        if bootstrap_tokens {
            others.push(Arc::new(BootstrapTokens::follow(reader).await?));
        }
        others.extend(own);
        others.extend(file.map(AuthenticationFile::follow));
        let tokens = Tokens::new(&reader.config, service_accounts)?;
        Ok(Self { tokens, headers, others, anonymous, audiences: reader.config.audiences.clone() })
    }

    /// Who sends a request. What the audit event should say about that is left among its extensions; the token is taken out, so that nobody
    /// behind this server sees it.
    pub(crate) async fn authenticate(&self, parts: &mut Parts, objects: &dyn Objects) -> Result<User> {
        if let Some(InProcess(user)) = parts.extensions.get() {
            return Ok(user.clone());
        }
        if let Some(FrontProxy(proxy)) = parts.extensions.get() {
            return self.headers.user(&proxy.common_name, &parts.headers).ok_or(Error::Unauthorized);
        }
        if let Some(certificate) = parts.extensions.get::<ClientCertificate>() {
            let mut user =
                User::new(certificate.common_name.clone(), certificate.organizations.iter().cloned());
            if let Some(Credential { id, .. }) = parts.extensions.get() {
                user.extra
                    .insert("authentication.kubernetes.io/credential-id".to_owned(), vec![id.to_string()]);
            }
            return Ok(user);
        }
        let Some(token) = bearer(&parts.headers) else { return self.anonymous(parts) };
        let accepted = Box::pin(self.token(&token, &[], objects)).await?.map_err(|reason| {
            tracing::debug!(%reason, "bearer token authentication failed");
            Error::Unauthorized
        })?;
        parts.headers.remove(AUTHORIZATION);
        if !accepted.notes.is_empty() {
            parts.extensions.insert(AuditAnnotations(accepted.notes));
        }
        Ok(accepted.owner.user)
    }

    /// A client with bad credentials is not anonymous.
    fn anonymous(&self, parts: &Parts) -> Result<User> {
        if let Some(RejectedCertificate(reason)) = parts.extensions.get() {
            tracing::debug!(%reason, "client certificate authentication failed");
            return Err(Error::Unauthorized);
        }
        let is_welcome = match &self.anonymous {
            Anonymous::Everywhere => true,
            Anonymous::Paths(paths) => paths.iter().any(|welcome| welcome == parts.uri.path()),
            Anonymous::Nowhere => false,
        };
        if is_welcome { Ok(User::anonymous()) } else { Err(Error::Unauthorized) }
    }

    /// The owner of a token and the audiences, among those asked for, that it is meant for; without any, those of the server. Or why it is
    /// nobody's.
    pub(crate) async fn token(
        &self,
        token: &str,
        audiences: &[String],
        objects: &dyn Objects,
    ) -> Result<Result<Accepted, String>> {
        let wanted = if audiences.is_empty() { &self.audiences } else { audiences };
        let mut reasons = Vec::new();
        if let Some(tokens) = &self.tokens {
            match tokens.owner(token, wanted, objects).await? {
                Ok(Some(accepted)) => return Ok(Ok(accepted)),
                Ok(None) => {}
                Err(reason) => reasons.push(reason.to_string()),
            }
        }
        for other in &self.others {
            match other.authenticate(token, wanted).await {
                Ok(Some(owner)) => match self.shared(owner.audiences.as_ref(), wanted) {
                    Some(shared) => {
                        let owner = owner.with_audiences(shared);
                        return Ok(Ok(Accepted::from(authenticated(owner))));
                    }
                    None => {
                        reasons.push("the token's audiences do not match the requested audiences".to_owned())
                    }
                },
                Ok(None) => {}
                Err(reason) => reasons.push(reason.to_string()),
            }
        }
        Ok(Err(match reasons.as_slice() {
            [] => "invalid bearer token".to_owned(),
            [reason] => reason.clone(),
            reasons => format!("[{}]", reasons.join(", ")),
        }))
    }

    /// Which of the wanted audiences a token is good for that is meant for these; `None` if there is none.
    fn shared(&self, meant: Option<&Vec<String>>, wanted: &[String]) -> Option<Vec<String>> {
        let meant = meant.unwrap_or(&self.audiences);
        let shared: Vec<String> =
            wanted.iter().filter(|audience| meant.contains(audience)).cloned().collect();
        (wanted.is_empty() || !shared.is_empty()).then_some(shared)
    }
}

/// The same owner as one who has shown who they are.
fn authenticated(mut owner: super::TokenOwner) -> super::TokenOwner {
    let groups = &mut owner.user.groups;
    if !groups.iter().any(|group| group == AUTHENTICATED || group == "system:unauthenticated") {
        groups.push(AUTHENTICATED.to_owned());
    }
    owner
}
