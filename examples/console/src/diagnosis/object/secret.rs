//! Replaces a Secret's values with the facts that diagnoses need, so that no finding can quote one.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Secret;
use kube::api::ObjectMeta;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::diagnosis::certificate::Certificate;

/// A Secret without its values.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "Secret")]
pub(crate) struct RedactedSecret {
    pub(crate) metadata: ObjectMeta,
    pub(crate) type_: String,
    pub(crate) keys: BTreeSet<String>,
    /// The keys whose value is not empty.
    pub(crate) keys_with_value: BTreeSet<String>,
    /// The keys whose value is one line and a newline.
    pub(crate) keys_with_newline: BTreeSet<String>,
    /// The first certificate in `tls.crt`, if it can be parsed.
    pub(crate) certificate: Option<Certificate>,
    /// Whether `tls.key` is known not to be the private key of that certificate.
    pub(crate) has_wrong_key: bool,
    /// The registries in `.dockerconfigjson`, if it can be parsed.
    pub(crate) registries: Option<Vec<String>>,
}

impl From<Secret> for RedactedSecret {
    fn from(secret: Secret) -> Self {
        let data = secret.data.unwrap_or_default();
        let mut redacted =
            Self { metadata: secret.metadata, type_: secret.type_.unwrap_or_default(), ..Self::default() };

        for (key, value) in &data {
            redacted.keys.insert(key.clone());
            if !value.0.is_empty() {
                redacted.keys_with_value.insert(key.clone());
            }
            if is_line_with_newline(&value.0) {
                redacted.keys_with_newline.insert(key.clone());
            }
        }

        if let Some(chain) = data.get("tls.crt")
            && let Some(leaf) = parse_pem::<CertificateDer<'static>>(&chain.0)
        {
            redacted.certificate = Certificate::parse(&leaf);
            redacted.has_wrong_key = data.get("tls.key").is_none_or(|key| is_wrong_key(leaf, &key.0));
        }

        if let Some(config) = data.get(".dockerconfigjson")
            && let Ok(config) = serde_json::from_slice::<DockerConfig>(&config.0)
        {
            redacted.registries = Some(config.auths.into_keys().collect());
        }
        redacted
    }
}

#[derive(Deserialize)]
struct DockerConfig {
    /// The credentials by registry.
    auths: BTreeMap<String, IgnoredAny>,
}

fn is_line_with_newline(value: &[u8]) -> bool {
    value.strip_suffix(b"\n").is_some_and(|line| !line.contains(&b'\n'))
}

/// Parses the first block of type `T`. Like the ingress, it accepts byte order marks, and comments that are not UTF-8.
fn parse_pem<T: PemObject>(data: &[u8]) -> Option<T> {
    let text = kube_shared_base::text::decode(String::from_utf8_lossy(data).into_owned()).ok()?;
    T::from_pem_slice(text.as_bytes()).ok()
}

fn is_wrong_key(leaf: CertificateDer<'static>, pem: &[u8]) -> bool {
    let Some(key) = parse_pem::<PrivateKeyDer<'static>>(pem) else { return true };

    // Other errors do not count, since a key of an algorithm that rustls lacks may still be right.
    let pair = CertifiedKey::from_der(vec![leaf], key, &kube_shared_transport::crypto_provider());
    matches!(pair, Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)))
}
