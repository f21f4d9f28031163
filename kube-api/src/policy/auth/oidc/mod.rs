//! Users whom an OpenID Connect provider vouches for.
//!
//! A token is a provider's if it names the provider; then its keys verify it ([`keys`]), and [`mapping`] makes a user of its claims.
//! [`check`] says beforehand what is wrong with a configuration.

mod check;
mod classic;
mod distributed;
mod file;
mod keys;
mod mapping;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_clock::Clock;
use kube_api_pki::token::{Audiences, Signed, TokenError};
use kube_api_storage::user::User;
use serde_json::{Map, Value};

pub use classic::ClassicProvider;

use super::configuration::{ConfigurationError, read};
use super::{Anonymous, TokenAuthenticator, TokenOwner};
use crate::net::outbound::{Target, client_config};
use check::{Checked, check};
use file::{AnonymousUsers, File};
use keys::Keys;
use mapping::Mapping;

/// By how many seconds the clock of a provider may be ahead.
const LEEWAY: f64 = 60.0;
/// What there is, and a Google account's token may say it in two ways.
const GOOGLE: (&str, &str) = ("accounts.google.com", "https://accounts.google.com");

/// The users of OpenID Connect providers. Their keys are fetched when the first token comes, and again when one comes that names another.
#[derive(Debug)]
pub struct OidcUsers(Vec<Provider>);

/// What an `AuthenticationConfiguration` says.
#[derive(Debug)]
#[non_exhaustive]
pub struct AuthenticationConfiguration {
    /// The users of its providers, for [`Authentication::tokens`](super::Authentication::tokens).
    pub users: OidcUsers,
    /// Who may come without credentials, if it says so.
    pub anonymous: Option<Anonymous>,
}

#[derive(Debug)]
struct Provider {
    issuer: String,
    audiences: Vec<String>,
    /// The algorithms that its tokens may name; any that fits the key if there are none here.
    algorithms: Vec<String>,
    mapping: Mapping,
    keys: Arc<Keys>,
    others: distributed::Issuers,
    clock: Clock,
}

impl AuthenticationConfiguration {
    /// Reads the file of `--authentication-config`. `own` are the issuers of service account tokens, which nobody else may be. Times of tokens
    /// are compared with `clock`.
    ///
    /// # Errors
    /// Everything that is wrong with it.
    pub fn from_yaml(yaml: &str, own: &[String], clock: Clock) -> Result<Self, ConfigurationError> {
        let file: File = read(yaml, "AuthenticationConfiguration")?;
        let anonymous = file.anonymous.as_ref().map(AnonymousUsers::allowed);
        Ok(Self { users: OidcUsers::new(file, own, &[], clock)?, anonymous })
    }
}

impl AnonymousUsers {
    fn allowed(&self) -> Anonymous {
        match (self.enabled, self.conditions.is_empty()) {
            (false, _) => Anonymous::Nowhere,
            (true, true) => Anonymous::Everywhere,
            (true, false) => {
                Anonymous::Paths(self.conditions.iter().map(|condition| condition.path.clone()).collect())
            }
        }
    }
}

impl OidcUsers {
    fn new(
        file: File,
        own: &[String],
        algorithms: &[String],
        clock: Clock,
    ) -> Result<Self, ConfigurationError> {
        let checked = check(file, own).map_err(ConfigurationError::Fields)?;
        let providers = checked.into_iter().map(|checked| Provider::new(checked, algorithms.to_vec(), clock));
        providers.collect::<Result<_, _>>().map(Self).map_err(ConfigurationError::Connection)
    }
}

impl Provider {
    fn new(checked: Checked, algorithms: Vec<String>, clock: Clock) -> Result<Self, String> {
        let Checked { issuer, mapping } = checked;
        let authorities = Some(issuer.certificate_authority.as_str()).filter(|pem| !pem.is_empty());
        let tls = client_config(authorities, None)?;
        let usual = || Keys::discovery_url(&issuer.url);
        let document = issuer.discovery_url.clone().filter(|url| !url.is_empty()).unwrap_or_else(usual);
        let keys = Keys::new(&issuer.url, Target::named(&document, tls)?);
        let others = distributed::Issuers::default();
        Ok(Self { issuer: issuer.url, audiences: issuer.audiences, algorithms, mapping, keys, others, clock })
    }

    async fn user(&self, signed: &Signed<'_>) -> Result<User, TokenError> {
        let mut claims = self.verified(signed, &self.keys).await?;
        let refused =
            |reason| TokenError::Claims(format!("oidc: could not expand distributed claims: {reason}"));
        Box::pin(self.expand(&mut claims)).await.map_err(refused)?;
        self.mapping.user(&claims).map_err(|reason| TokenError::Claims(format!("oidc: {reason}")))
    }

    /// The claims of a token that one of these keys has signed for this cluster.
    async fn verified(
        &self,
        signed: &Signed<'_>,
        keys: &Arc<Keys>,
    ) -> Result<Map<String, Value>, TokenError> {
        if !self.algorithms.is_empty() && !self.algorithms.iter().any(|known| known == signed.algorithm()) {
            return Err(TokenError::Foreign);
        }
        keys.verify(signed).await?;
        let claims: Map<String, Value> = signed.claims()?;
        self.check(&claims)?;
        Ok(claims)
    }

    /// Whether a token is meant for this cluster, now.
    fn check(&self, claims: &Map<String, Value>) -> Result<(), TokenError> {
        let audiences = claims.get("aud").cloned().unwrap_or_default();
        let Audiences(audiences) = serde_json::from_value(audiences).map_err(|_| TokenError::Audience)?;
        if !audiences.iter().any(|audience| self.audiences.contains(audience)) {
            return Err(TokenError::Audience);
        }
        let time = |name: &str| claims.get(name).and_then(Value::as_f64);
        let now = self.clock.now().as_duration().as_secs_f64();
        let is_over = time("exp").is_none_or(|end| end <= now);
        let is_early = time("nbf").is_some_and(|start| now + LEEWAY < start);
        if is_over || is_early { Err(TokenError::Time) } else { Ok(()) }
    }
}

#[async_trait]
impl TokenAuthenticator for OidcUsers {
    async fn authenticate(
        &self,
        token: &str,
        _audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenError> {
        let Ok(signed) = Signed::parse(token) else { return Ok(None) };
        let issuer = signed.issuer();
        let issuer = if issuer == GOOGLE.0 { GOOGLE.1 } else { issuer.as_str() };
        let Some(provider) = self.0.iter().find(|provider| provider.issuer == issuer) else {
            return Ok(None);
        };
        provider.user(&signed).await.map(|user| Some(TokenOwner::new(user)))
    }
}
