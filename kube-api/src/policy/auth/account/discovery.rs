//! How others find the keys that verify service account tokens (OpenID Connect Discovery).

use kube_api_storage::config::Config;
use serde_json::{Value, json};

use super::Tokens;

impl Tokens {
    /// The public keys, each once.
    pub(crate) fn jwks(&self) -> Value {
        json!({"keys": self.keys.iter().map(|key| key.jwk()).collect::<Vec<_>>()})
    }

    /// What the issuer says about itself; `None` if it is no URL that anybody could ask.
    pub(crate) fn openid(&self, config: &Config) -> Option<Value> {
        let issuer = &config.issuer;
        if !issuer.starts_with("https://") || issuer.contains(['?', '#']) {
            return None;
        }
        let mut algorithms: Vec<&str> = self.keys.iter().map(|key| key.algorithm()).collect();
        algorithms.sort_unstable();
        algorithms.dedup();
        let place = std::net::SocketAddr::new(config.advertise_address, config.advertise_port);
        let own = || format!("https://{place}/openid/v1/jwks");
        Some(json!({
            "issuer": issuer,
            "jwks_uri": self.settings.jwks_uri.clone().unwrap_or_else(own),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": algorithms,
        }))
    }
}
