//! Bootstrap tokens: signs the public `cluster-info` ConfigMap with each token, so that a joining node can verify the
//! cluster with its token, and deletes expired tokens.

#[cfg(test)]
mod tests;

use crate::Clock;
use crate::error::Result;
use crate::runner::{Action, Delete, Informer, Informers, Key, Plan, Reconcile, Target, Wiring};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use ring::hmac;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const TOKEN_SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
/// The namespace of bootstrap token Secrets, which are named after their token IDs.
const TOKEN_NAMESPACE: &str = "kube-system";
const TOKEN_SECRET_PREFIX: &str = "bootstrap-token-";
const TOKEN_ID_LEN: usize = 6;
/// The key of the signed kubeconfig in the `cluster-info` ConfigMap.
const KUBECONFIG_KEY: &str = "kubeconfig";
/// The prefix of a signature's key in the `cluster-info` ConfigMap, followed by the token ID.
const SIGNATURE_KEY_PREFIX: &str = "jws-kubeconfig-";

/// The `bootstrap-signer-controller`, which signs the `cluster-info` ConfigMap with each bootstrap token.
#[derive(Debug)]
pub(crate) struct BootstrapSigner {
    config_maps: Informer<ConfigMap>,
    secrets: Informer<Secret>,
    clock: Clock,
}

/// The `token-cleaner-controller`, which deletes expired bootstrap tokens.
#[derive(Debug)]
pub(crate) struct TokenCleaner {
    secrets: Informer<Secret>,
}

fn is_token(secret: &Secret) -> bool {
    secret.type_.as_deref() == Some(TOKEN_SECRET_TYPE)
        && secret.metadata.namespace.as_deref() == Some(TOKEN_NAMESPACE)
}

fn secret_field<'a>(secret: &'a Secret, key: &str) -> &'a str {
    let data = secret.data.as_ref().and_then(|data| data.get(key));
    data.and_then(|value| std::str::from_utf8(&value.0).ok()).unwrap_or_default()
}

/// Returns when a token expires, or `None` if it never does. An unparsable expiration counts as expired.
fn expiration(secret: &Secret) -> Option<Timestamp> {
    let expiration = secret_field(secret, "expiration");
    if expiration.is_empty() {
        return None;
    }
    Some(expiration.parse().unwrap_or(Timestamp::MIN))
}

/// Returns the ID and secret of a token that is valid, unexpired and allowed to sign.
fn signing_credentials(secret: &Secret, now: Timestamp) -> Option<(&str, &str)> {
    let id = secret.metadata.name.as_deref()?.strip_prefix(TOKEN_SECRET_PREFIX)?;
    let key = secret_field(secret, "token-secret");
    let is_valid = secret_field(secret, "token-id") == id
        && id.len() == TOKEN_ID_LEN
        && !key.is_empty()
        && secret_field(secret, "usage-bootstrap-signing") == "true"
        && expiration(secret).is_none_or(|expiration| now < expiration);
    if is_valid { Some((id, key)) } else { None }
}

fn cluster_info_key() -> Key {
    Key::new("kube-public", "cluster-info")
}

/// Computes a detached JSON Web Signature (RFC 7515, appendix F), which omits the payload.
fn sign(content: &str, id: &str, key: &str) -> String {
    let header = URL_SAFE_NO_PAD.encode(serde_json::json!({"alg": "HS256", "kid": id}).to_string());
    let signed = format!("{header}.{}", URL_SAFE_NO_PAD.encode(content));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), signed.as_bytes());
    format!("{header}..{}", URL_SAFE_NO_PAD.encode(tag))
}

impl BootstrapSigner {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>, clock: Clock) -> Self {
        Self { config_maps: informers.get(), secrets: informers.get(), clock }
    }
}

/// Returns the ConfigMap with exactly one signature per token, or `None` if it needs no update.
fn with_signatures(map: &ConfigMap, tokens: &BTreeMap<String, String>) -> Option<ConfigMap> {
    let content = map.data.as_ref()?.get(KUBECONFIG_KEY)?;
    let mut new = map.clone();
    let data = new.data.get_or_insert_default();

    // The signatures of deleted and expired tokens must go too.
    data.retain(|name, _| !name.starts_with(SIGNATURE_KEY_PREFIX));
    for (id, key) in tokens {
        data.insert(format!("{SIGNATURE_KEY_PREFIX}{id}"), sign(content, id, key));
    }

    if new == *map { None } else { Some(new) }
}

impl Reconcile for BootstrapSigner {
    /// The `cluster-info` ConfigMap, and the signing tokens' secrets by token ID.
    type View = (Arc<ConfigMap>, BTreeMap<String, String>);

    fn name(&self) -> &'static str {
        "bootstrap-signer"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.watch::<ConfigMap>(|change| match &change.new {
            Some(map) if Key::of(map.as_ref()) == cluster_info_key() => vec![cluster_info_key()],
            _ => Vec::new(),
        });
        wiring.watch::<Secret>(|change| {
            if change.versions().any(|secret| is_token(secret)) {
                vec![cluster_info_key()]
            } else {
                Vec::new()
            }
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        let Some(map) = self.config_maps.get(key) else { return Ok(None) };
        let secrets = self.secrets.in_namespace(TOKEN_NAMESPACE);
        let now = self.clock.now();

        let mut tokens = BTreeMap::new();
        for secret in &secrets {
            if is_token(secret)
                && let Some((id, key)) = signing_credentials(secret, now)
            {
                tokens.insert(id.to_owned(), key.to_owned());
            }
        }
        Ok(Some((map, tokens)))
    }

    fn plan(&self, (map, tokens): &Self::View, _: Timestamp) -> Plan {
        match with_signatures(map, tokens) {
            Some(signed) => Plan::of(vec![Action::Update(signed.into())]),
            None => Plan::nothing(),
        }
    }
}

impl TokenCleaner {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { secrets: informers.get() }
    }
}

impl Reconcile for TokenCleaner {
    type View = Arc<Secret>;

    fn name(&self) -> &'static str {
        "token-cleaner"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.watch::<Secret>(|change| match &change.new {
            Some(secret) if is_token(secret) => vec![Key::of(secret.as_ref())],
            _ => Vec::new(),
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Arc<Secret>>> {
        // The Secret of an expiring token may have been replaced by a Secret of another type with the same name.
        let secret = self.secrets.get(key);
        Ok(secret.filter(|secret| is_token(secret) && secret.metadata.deletion_timestamp.is_none()))
    }

    fn plan(&self, secret: &Arc<Secret>, now: Timestamp) -> Plan {
        let Some(expiration) = expiration(secret) else { return Plan::nothing() };
        match Duration::try_from(expiration.duration_since(now)) {
            Ok(remaining) if !remaining.is_zero() => Plan::nothing().again_after(remaining),
            _ => Plan::of(vec![Action::from(Delete::of(Target::of(secret.as_ref())))]),
        }
    }
}
