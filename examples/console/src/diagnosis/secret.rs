//! Replaces a Secret's values with the facts that diagnoses need, so that no finding can quote one.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::certificate::Certificate;
use crate::target::text;

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct SecretFacts {
    /// The first certificate in `tls.crt`, if it can be parsed.
    pub(super) certificate: Option<Certificate>,
    pub(super) has_wrong_key: bool,
    /// The keys whose value is one line and a newline.
    pub(super) keys_with_newline: Vec<String>,
    /// The registries of a `.dockerconfigjson`.
    pub(super) registries: Option<Vec<String>>,
}

impl SecretFacts {
    /// Reads the facts that [`redact`] has stored.
    pub(super) fn of(secret: &Value) -> Self {
        Self::deserialize(&secret["facts"]).unwrap_or_default()
    }

    fn gather(data: &Value) -> Self {
        let decoded = |key: &str| STANDARD.decode(text(&data[key])).unwrap_or_default();
        let leaf = CertificateDer::from_pem_slice(&decoded("tls.crt")).ok();
        let docker_config: Value = serde_json::from_slice(&decoded(".dockerconfigjson")).unwrap_or_default();

        let keys = data.as_object().into_iter().flatten().map(|(key, _)| key.clone());
        let has_newline =
            |key: &String| decoded(key).strip_suffix(b"\n").is_some_and(|it| !it.contains(&b'\n'));
        Self {
            certificate: leaf.as_ref().and_then(|it| Certificate::parse(it)),
            has_wrong_key: leaf.is_some_and(|leaf| is_wrong_key(leaf, &decoded("tls.key"))),
            keys_with_newline: keys.filter(has_newline).collect(),
            registries: docker_config["auths"].as_object().map(|it| it.keys().cloned().collect()),
        }
    }
}

pub(crate) fn redact(secret: &mut Value) {
    secret["facts"] = json!(SecretFacts::gather(&secret["data"]));

    let values = secret["data"].as_object_mut().into_iter().flat_map(|data| data.values_mut());
    values.filter(|value| !text(value).is_empty()).for_each(|value| *value = "(hidden)".into());
}

/// A key of an algorithm that rustls lacks may still be right.
fn is_wrong_key(leaf: CertificateDer<'static>, pem: &[u8]) -> bool {
    let Ok(key) = PrivateKeyDer::from_pem_slice(pem) else { return true };
    let pair = CertifiedKey::from_der(vec![leaf], key, &kube_shared_transport::crypto_provider());
    matches!(pair, Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)))
}
