//! Authentication with OpenID Connect ID tokens.
//!
//! A token's issuer selects the provider. The provider's keys then verify the token ([`keys`]), and
//! [`mapping`] maps its claims to a user. [`validation`] checks the configuration beforehand.

mod classic;
mod distributed;
mod file;
mod keys;
mod mapping;
mod metrics;
mod validation;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_http::user::User;
use kube_api_pki::token::{Audiences, TokenError, UnverifiedToken};
use kube_shared_base::Clock;
use serde_json::{Map, Value};

pub use classic::ClassicProvider;
pub(crate) use metrics::JwtMetricsCollector;

use super::configuration::{ConfigurationError, parse_config};
use super::{Anonymous, TokenAuthenticator, TokenOwner};
use crate::net::egress::EgressType;
use crate::net::outbound::{OutboundTarget, client_config};
use file::{AnonymousAuthConfig, AuthenticationConfigFile};
use keys::RemoteKeySet;
use mapping::ClaimMapper;
use validation::{ValidatedProvider, validate_configuration};

/// The allowed clock skew for a token's `nbf` claim, in seconds.
const CLOCK_SKEW_SECONDS: f64 = 60.0;
const GOOGLE_ISSUER: &str = "https://accounts.google.com";
/// Google's tokens may name their issuer without the scheme.
const GOOGLE_ISSUER_WITHOUT_SCHEME: &str = "accounts.google.com";

/// Authenticates ID tokens from OpenID Connect providers. A provider's keys are fetched for the first token,
/// and again for a token signed by an unknown key.
#[derive(Debug)]
pub struct OidcUsers(Vec<OidcProvider>);

/// A parsed `AuthenticationConfiguration` file.
#[derive(Debug)]
#[non_exhaustive]
pub struct AuthenticationConfiguration {
    /// The authenticator for the configured JWT providers, for
    /// [`Authentication::tokens`](super::Authentication::tokens).
    pub users: OidcUsers,
    /// The anonymous authentication settings, if the configuration file has any.
    pub anonymous: Option<Anonymous>,
}

#[derive(Debug)]
struct OidcProvider {
    issuer: String,
    audiences: Vec<String>,
    /// The accepted signing algorithms. If empty, any algorithm that fits the key is accepted.
    algorithms: Vec<String>,
    mapping: ClaimMapper,
    keys: Arc<RemoteKeySet>,
    distributed_issuers: distributed::IssuerKeySets,
    clock: Clock,
}

impl AuthenticationConfiguration {
    /// Parses an `--authentication-config` file. `own` lists the service account token issuers, which no
    /// provider may use. Token lifetimes are checked against `clock`.
    ///
    /// # Errors
    /// Returns all the errors in an invalid configuration.
    pub fn from_yaml(yaml: &str, own: &[String], clock: Clock) -> Result<Self, ConfigurationError> {
        let file: AuthenticationConfigFile = parse_config(yaml, "AuthenticationConfiguration")?;
        let anonymous = file.anonymous.as_ref().map(AnonymousAuthConfig::to_anonymous);
        Ok(Self { users: OidcUsers::new(file, own, &[], clock)?, anonymous })
    }
}

impl AnonymousAuthConfig {
    fn to_anonymous(&self) -> Anonymous {
        if !self.enabled {
            Anonymous::Nowhere
        } else if self.conditions.is_empty() {
            Anonymous::Everywhere
        } else {
            Anonymous::Paths(self.conditions.iter().map(|condition| condition.path.clone()).collect())
        }
    }
}

impl OidcUsers {
    fn new(
        file: AuthenticationConfigFile,
        own: &[String],
        algorithms: &[String],
        clock: Clock,
    ) -> Result<Self, ConfigurationError> {
        let validated = validate_configuration(file, own).map_err(ConfigurationError::Fields)?;
        let providers = validated
            .into_iter()
            .map(|provider| OidcProvider::new(provider, algorithms.to_vec(), clock))
            .collect::<Result<_, _>>()?;
        Ok(Self(providers))
    }
}

impl OidcProvider {
    fn new(
        validated: ValidatedProvider,
        algorithms: Vec<String>,
        clock: Clock,
    ) -> Result<Self, ConfigurationError> {
        let ValidatedProvider { issuer, mapping } = validated;
        let ca_pem = match issuer.certificate_authority.as_str() {
            "" => None,
            pem => Some(pem),
        };
        let tls =
            client_config(ca_pem, None).map_err(|error| ConfigurationError::Connection(error.to_string()))?;

        let discovery_url = match issuer.discovery_url {
            Some(url) if !url.is_empty() => url,
            _ => RemoteKeySet::discovery_url(&issuer.url),
        };
        let discovery_target = OutboundTarget::from_url(&discovery_url, tls)
            .map_err(|error| ConfigurationError::Connection(error.to_string()))?
            .with_egress(EgressType::parse(&issuer.egress_selector_type));
        let keys = RemoteKeySet::new(&issuer.url, discovery_target);

        Ok(Self {
            issuer: issuer.url,
            audiences: issuer.audiences,
            algorithms,
            mapping,
            keys,
            distributed_issuers: distributed::IssuerKeySets::default(),
            clock,
        })
    }

    async fn authenticate(&self, signed: &UnverifiedToken<'_>) -> Result<User, TokenError> {
        let mut claims = self.verify(signed, &self.keys).await?;
        if let Err(error) = Box::pin(self.resolve_distributed_claims(&mut claims)).await {
            return Err(TokenError::Claims(format!("oidc: could not expand distributed claims: {error}")));
        }
        self.mapping.user(&claims).map_err(|error| TokenError::Claims(format!("oidc: {error}")))
    }

    /// Verifies a token's signature with `keys`, validates it for this cluster, and returns its claims.
    async fn verify(
        &self,
        signed: &UnverifiedToken<'_>,
        keys: &Arc<RemoteKeySet>,
    ) -> Result<Map<String, Value>, TokenError> {
        if !self.algorithms.is_empty() && !self.algorithms.iter().any(|known| known == signed.algorithm()) {
            return Err(TokenError::Foreign);
        }
        keys.verify(signed).await?;
        let claims: Map<String, Value> = signed.claims()?;
        self.validate_claims(&claims)?;
        Ok(claims)
    }

    /// Validates a token's audience, expiry and not-before time.
    fn validate_claims(&self, claims: &Map<String, Value>) -> Result<(), TokenError> {
        let audiences = claims.get("aud").cloned().unwrap_or_default();
        let Audiences(audiences) = serde_json::from_value(audiences).map_err(|_| TokenError::Audience)?;
        if !audiences.iter().any(|audience| self.audiences.contains(audience)) {
            return Err(TokenError::Audience);
        }

        // An ID token must have an expiry, but the not-before time is optional.
        let expires_at = claims.get("exp").and_then(Value::as_f64);
        let not_before = claims.get("nbf").and_then(Value::as_f64);
        let now = self.clock.now().as_duration().as_secs_f64();
        let is_expired = expires_at.is_none_or(|end| end <= now);
        let is_not_yet_valid = not_before.is_some_and(|start| now + CLOCK_SKEW_SECONDS < start);
        if is_expired || is_not_yet_valid { Err(TokenError::Time) } else { Ok(()) }
    }
}

#[async_trait]
impl TokenAuthenticator for OidcUsers {
    async fn authenticate(
        &self,
        token: &str,
        _audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenError> {
        let Ok(signed) = UnverifiedToken::parse(token) else { return Ok(None) };
        let issuer = signed.issuer();
        let issuer = if issuer == GOOGLE_ISSUER_WITHOUT_SCHEME { GOOGLE_ISSUER } else { issuer.as_str() };
        let Some(provider) = self.0.iter().find(|provider| provider.issuer == issuer) else {
            return Ok(None);
        };

        let started = tokio::time::Instant::now();
        let result = provider.authenticate(&signed).await;
        provider.keys.metrics.record_authentication(&result, started.elapsed());
        result.map(|user| Some(TokenOwner::new(user)))
    }
}
