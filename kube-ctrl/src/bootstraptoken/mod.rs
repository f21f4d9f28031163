//! Bootstrap tokens: signs the public `cluster-info` ConfigMap with each token, so that a joining node can verify the
//! cluster with its token, and deletes expired tokens.

#[cfg(test)]
mod tests;

use crate::runner::{Action, Delete, Informer, Informers, Key, Plan, Reconcile, Target, Wiring};
use crate::{Clock, Result};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use ring::hmac;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const TYPE: &str = "bootstrap.kubernetes.io/token";
/// Where the tokens are, which are called by their ids.
const TOKENS: &str = "kube-system";
const PREFIX: &str = "bootstrap-token-";
const INFO: (&str, &str) = ("kube-public", "cluster-info");
/// What is signed.
const KUBECONFIG: &str = "kubeconfig";
/// The signature of each token, by its id.
const SIGNATURE: &str = "jws-kubeconfig-";

/// The controller `bootstrap-signer-controller`.
#[derive(Debug)]
pub struct BootstrapSigner {
    maps: Informer<ConfigMap>,
    secrets: Informer<Secret>,
    clock: Clock,
}

/// The controller `token-cleaner-controller`.
#[derive(Debug)]
pub struct TokenCleaner {
    secrets: Informer<Secret>,
}

fn is_token(secret: &Secret) -> bool {
    secret.type_.as_deref() == Some(TYPE) && secret.metadata.namespace.as_deref() == Some(TOKENS)
}

fn text<'a>(secret: &'a Secret, key: &str) -> &'a str {
    let data = secret.data.as_ref().and_then(|data| data.get(key));
    data.and_then(|value| std::str::from_utf8(&value.0).ok()).unwrap_or_default()
}

/// When a token ends; `None` for never. A time that makes no sense is over.
fn end(secret: &Secret) -> Option<Timestamp> {
    let end = text(secret, "expiration");
    (!end.is_empty()).then(|| end.parse().unwrap_or(Timestamp::MIN))
}

/// The id and the secret of a token that may sign.
fn signing(secret: &Secret, now: Timestamp) -> Option<(&str, &str)> {
    let id = secret.metadata.name.as_deref()?.strip_prefix(PREFIX)?;
    let key = text(secret, "token-secret");
    let holds = text(secret, "token-id") == id
        && id.len() == 6
        && !key.is_empty()
        && text(secret, "usage-bootstrap-signing") == "true"
        && end(secret).is_none_or(|end| now < end);
    holds.then_some((id, key))
}

/// A JSON Web Signature (RFC 7515, appendix F) without what it signs.
fn sign(content: &str, id: &str, key: &str) -> String {
    let header = URL_SAFE_NO_PAD.encode(serde_json::json!({"alg": "HS256", "kid": id}).to_string());
    let signed = format!("{header}.{}", URL_SAFE_NO_PAD.encode(content));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), signed.as_bytes());
    format!("{header}..{}", URL_SAFE_NO_PAD.encode(tag))
}

impl BootstrapSigner {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>, clock: Clock) -> Self {
        Self { maps: informers.get(), secrets: informers.get(), clock }
    }
}

/// The map with exactly these signatures, if it has others.
fn signed(map: &ConfigMap, tokens: &BTreeMap<String, String>) -> Option<ConfigMap> {
    let content = map.data.as_ref()?.get(KUBECONFIG)?;
    let mut new = map.clone();
    let data = new.data.get_or_insert_default();
    data.retain(|name, _| !name.starts_with(SIGNATURE));
    data.extend(tokens.iter().map(|(id, key)| (format!("{SIGNATURE}{id}"), sign(content, id, key))));
    (new != *map).then_some(new)
}

impl Reconcile for BootstrapSigner {
    /// The map and the tokens that sign it.
    type View = (Arc<ConfigMap>, BTreeMap<String, String>);

    fn name(&self) -> &'static str {
        "bootstrap-signer"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        let info = || Key::new(INFO.0, INFO.1);
        wiring.watch::<ConfigMap>(move |change| {
            let map = change.new.as_ref().map(|map| Key::of(map.as_ref()));
            map.filter(|key| *key == info()).into_iter().collect()
        });
        wiring.watch::<Secret>(move |change| {
            if change.versions().any(|secret| is_token(secret)) { vec![info()] } else { Vec::new() }
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        let Some(map) = self.maps.get(key) else { return Ok(None) };
        let (secrets, now) = (self.secrets.in_namespace(TOKENS), self.clock.now());
        let tokens =
            secrets.iter().filter(|secret| is_token(secret)).filter_map(|secret| signing(secret, now));
        let tokens = tokens.map(|(id, key)| (id.to_owned(), key.to_owned())).collect();
        Ok(Some((map, tokens)))
    }

    fn plan(&self, (map, tokens): &Self::View, _: Timestamp) -> Plan {
        Plan::of(signed(map, tokens).map(|map| Action::Update(map.into())).into_iter().collect())
    }
}

impl TokenCleaner {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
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
        wiring.watch::<Secret>(|change| {
            let token = change.new.as_ref().filter(|secret| is_token(secret));
            token.map(|secret| Key::of(secret.as_ref())).into_iter().collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Arc<Secret>>> {
        // Another secret may have come in the place of a token that was to end.
        let lives = |secret: &Arc<Secret>| is_token(secret) && secret.metadata.deletion_timestamp.is_none();
        Ok(self.secrets.get(key).filter(lives))
    }

    fn plan(&self, secret: &Arc<Secret>, now: Timestamp) -> Plan {
        match end(secret).map(|end| Duration::try_from(end.duration_since(now))) {
            None => Plan::nothing(),
            Some(Ok(left)) if !left.is_zero() => Plan::nothing().again_after(left),
            Some(_) => Plan::of(vec![Action::from(Delete::of(Target::of(secret.as_ref())))]),
        }
    }
}
