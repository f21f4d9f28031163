//! OpenID Connect discovery of the keys that verify service account tokens.

use std::time::Duration;

use kube_api_http::config::Config;
use kube_api_pki::token::PublicKey;
use serde_json::{Value, json};

use super::ServiceAccountAuthenticator;

/// How long verifiers may cache keys that change only with a restart.
const MAX_AGE: Duration = Duration::from_secs(3600);

impl ServiceAccountAuthenticator {
    fn published_keys(&self) -> Vec<PublicKey> {
        let mut keys = match &self.external {
            Some(external) => external.published_keys(),
            None => Vec::new(),
        };
        keys.extend_from_slice(&self.keys);
        keys
    }

    /// Returns how long verifiers may cache the discovery documents.
    pub(crate) fn discovery_max_age(&self) -> Duration {
        self.external.as_ref().map_or(MAX_AGE, |external| external.time_to_refresh())
    }

    /// Returns the JWKS with each public key once.
    pub(crate) fn jwks(&self) -> Value {
        json!({"keys": self.published_keys().iter().map(PublicKey::jwk).collect::<Vec<_>>()})
    }

    /// Returns the OpenID provider configuration, or `None` if the issuer is not a valid HTTPS URL.
    pub(crate) fn openid_configuration(&self, config: &Config) -> Option<Value> {
        let issuer = &config.issuer;
        if !issuer.starts_with("https://") || issuer.contains(['?', '#']) {
            return None;
        }

        let mut algorithms: Vec<&str> = self.published_keys().iter().map(PublicKey::algorithm).collect();
        algorithms.sort_unstable();
        algorithms.dedup();

        let jwks_uri = self.settings.jwks_uri.clone().unwrap_or_else(|| {
            let address = std::net::SocketAddr::new(config.advertise_address, config.advertise_port);
            format!("https://{address}/openid/v1/jwks")
        });
        Some(json!({
            "issuer": issuer,
            "jwks_uri": jwks_uri,
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": algorithms,
        }))
    }
}
