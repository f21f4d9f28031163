//! Token-based cluster discovery: verifies the cluster-info ConfigMap with its bootstrap token signature and
//! the CA's public key hash.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use kube::config::Kubeconfig;
use ring::hmac;
use serde_json::{Value, json};

use super::{hash::KeyHash, token::BootstrapToken};

/// The key of the kubeconfig in the ConfigMap `kube-public/cluster-info`. Its signatures are stored under
/// `SIGNATURE_KEY_PREFIX` plus the token ID.
const KUBECONFIG_KEY: &str = "kubeconfig";
const SIGNATURE_KEY_PREFIX: &str = "jws-kubeconfig-";

/// The reason why token-based discovery failed to verify the cluster.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiscoveryError {
    /// The ConfigMap has no signature for the token, which is unknown or has expired.
    #[error("bootstrap token {id:?} not found: it has expired, was deleted, or belongs to another cluster")]
    #[non_exhaustive]
    UnknownToken {
        /// The bootstrap token's ID.
        id: String,
    },
    /// The signature does not match: it was made with a different secret, or the token's secret is mistyped.
    #[error("bootstrap token {id:?} has a different secret in this cluster")]
    #[non_exhaustive]
    WrongSecret {
        /// The bootstrap token's ID.
        id: String,
    },
    /// The cluster's CA does not match the expected public key hash.
    #[error("the cluster's CA has the hash {found}, not {expected}")]
    #[non_exhaustive]
    WrongAuthority {
        /// The expected public key hash.
        expected: KeyHash,
        /// The actual hash of the CA's public key.
        found: KeyHash,
    },
    /// The cluster-info ConfigMap lacks a field that a joining node needs.
    #[error("the cluster-info ConfigMap has no {0}")]
    Incomplete(&'static str),
}

/// The content of the cluster-info ConfigMap, which joining nodes use to discover the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterInfo {
    /// The API server's URL, as `https://HOST:PORT`.
    pub server: String,
    /// The API server's CA certificate in PEM format.
    pub ca_pem: String,
}

impl ClusterInfo {
    /// Creates the cluster info from the API server's URL and CA certificate.
    pub fn new(server: impl Into<String>, ca_pem: impl Into<String>) -> Self {
        Self { server: server.into(), ca_pem: ca_pem.into() }
    }

    /// Returns the ConfigMap's data, which the bootstrap signer controller still has to sign.
    pub fn to_data(&self) -> Value {
        let cluster =
            json!({"certificate-authority-data": STANDARD.encode(&self.ca_pem), "server": self.server});
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "", "cluster": cluster}],
            "contexts": [],
            "current-context": "",
            "preferences": {},
            "users": [],
        });
        json!({KUBECONFIG_KEY: kubeconfig.to_string()})
    }

    /// Parses the ConfigMap's data without verifying it.
    ///
    /// # Errors
    /// Returns [`DiscoveryError::Incomplete`] if a required field is missing or invalid.
    pub fn read(data: &BTreeMap<String, String>) -> Result<Self, DiscoveryError> {
        use DiscoveryError::Incomplete;

        let text = data.get(KUBECONFIG_KEY).ok_or(Incomplete("kubeconfig"))?;
        let kubeconfig = Kubeconfig::from_yaml(text).map_err(|_| Incomplete("valid kubeconfig"))?;
        let cluster =
            kubeconfig.clusters.into_iter().find_map(|named| named.cluster).ok_or(Incomplete("cluster"))?;

        let encoded_ca = cluster.certificate_authority_data.ok_or(Incomplete("authority"))?;
        let ca = STANDARD.decode(encoded_ca).map_err(|_| Incomplete("authority"))?;
        let ca_pem = String::from_utf8(ca).map_err(|_| Incomplete("authority"))?;

        let server = cluster.server.ok_or(Incomplete("address"))?;
        Ok(Self { server, ca_pem })
    }

    /// Parses the ConfigMap's data, and verifies that it is signed with `token` and that the CA's public key
    /// has the `expected` hash.
    ///
    /// # Errors
    /// Returns a [`DiscoveryError`] that names the failed check.
    pub fn verified(
        data: &BTreeMap<String, String>,
        token: &BootstrapToken,
        expected: &KeyHash,
    ) -> Result<Self, DiscoveryError> {
        let id = token.id().to_owned();
        let text = data.get(KUBECONFIG_KEY).ok_or(DiscoveryError::Incomplete("kubeconfig"))?;
        let Some(signature) = data.get(&format!("{SIGNATURE_KEY_PREFIX}{id}")) else {
            return Err(DiscoveryError::UnknownToken { id });
        };
        if !has_valid_signature(text, signature, token) {
            return Err(DiscoveryError::WrongSecret { id });
        }

        let info = Self::read(data)?;
        let found =
            KeyHash::of_certificate(&info.ca_pem).map_err(|_| DiscoveryError::Incomplete("authority"))?;
        if found != *expected {
            return Err(DiscoveryError::WrongAuthority { expected: *expected, found });
        }

        // Only the first certificate is trusted, because the hash does not cover any others.
        Ok(Self { ca_pem: first_certificate(&info.ca_pem).to_owned(), ..info })
    }
}

fn first_certificate(pem: &str) -> &str {
    const END: &str = "-----END CERTIFICATE-----";
    match pem.find(END) {
        Some(offset) => &pem[..offset + END.len()],
        None => pem,
    }
}

#[derive(serde::Deserialize)]
struct JwsHeader {
    #[serde(rename = "alg")]
    algorithm: String,
    #[serde(rename = "kid")]
    key_id: String,
}

/// Verifies a JSON Web Signature with detached content (RFC 7515, appendix F).
fn has_valid_signature(content: &str, signature: &str, token: &BootstrapToken) -> bool {
    let Some((encoded_header, encoded_tag)) = signature.split_once("..") else { return false };

    let Ok(header) = URL_SAFE_NO_PAD.decode(encoded_header) else { return false };
    let Ok(header) = serde_json::from_slice::<JwsHeader>(&header) else { return false };
    if header.algorithm != "HS256" || header.key_id != token.id() {
        return false;
    }

    let Ok(tag) = URL_SAFE_NO_PAD.decode(encoded_tag) else { return false };
    let signed = format!("{encoded_header}.{}", URL_SAFE_NO_PAD.encode(content));
    let key = hmac::Key::new(hmac::HMAC_SHA256, token.secret().as_bytes());
    hmac::verify(&key, signed.as_bytes(), &tag).is_ok()
}
