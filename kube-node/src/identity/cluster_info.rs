//! Token discovery: verifies the cluster-info ConfigMap by its bootstrap token signature and the hash of the CA's key.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use kube::config::Kubeconfig;
use ring::hmac;
use serde_json::{Value, json};

use super::{BootstrapToken, KeyHash};

/// Where it is in the ConfigMap `kube-public/cluster-info`, and its signature by each token.
const KUBECONFIG: &str = "kubeconfig";
const SIGNATURE: &str = "jws-kubeconfig-";

/// Why token discovery failed to verify the cluster.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiscoveryError {
    /// The cluster does not know the token, or no longer.
    #[error("bootstrap token {id:?} not found: it has expired, was deleted, or belongs to another cluster")]
    #[non_exhaustive]
    UnknownToken {
        /// The token's id.
        id: String,
    },
    /// Somebody else has signed, or the secret is mistyped.
    #[error("bootstrap token {id:?} has a different secret in this cluster")]
    #[non_exhaustive]
    WrongSecret {
        /// The token's id.
        id: String,
    },
    /// The CA is not the one that was named.
    #[error("the cluster's CA has the hash {found}, not {expected}")]
    #[non_exhaustive]
    WrongAuthority {
        /// The hash that was given.
        expected: KeyHash,
        /// The hash of the CA's key.
        found: KeyHash,
    },
    /// The cluster-info ConfigMap lacks something that a joining node needs.
    #[error("the cluster-info ConfigMap has no {0}")]
    Incomplete(&'static str),
}

/// The content of the cluster-info ConfigMap, for joining nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterInfo {
    /// The API server, as `https://HOST:PORT`.
    pub server: String,
    /// Its CA, PEM.
    pub ca_pem: String,
}

impl ClusterInfo {
    /// What there is to publish.
    pub fn new(server: impl Into<String>, ca_pem: impl Into<String>) -> Self {
        Self { server: server.into(), ca_pem: ca_pem.into() }
    }

    /// The data of the ConfigMap, which a controller has to sign.
    pub fn to_data(&self) -> Value {
        let cluster =
            json!({"certificate-authority-data": STANDARD.encode(&self.ca_pem), "server": self.server});
        let kubeconfig = json!({"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": cluster}],
            "contexts": [], "current-context": "", "preferences": {}, "users": []});
        json!({KUBECONFIG: kubeconfig.to_string()})
    }

    /// Reads the ConfigMap's data, whoever has sent it.
    ///
    /// # Errors
    /// [`DiscoveryError::Incomplete`].
    pub fn read(data: &BTreeMap<String, String>) -> Result<Self, DiscoveryError> {
        let missing = DiscoveryError::Incomplete;
        let text = data.get(KUBECONFIG).ok_or(missing("kubeconfig"))?;
        let kubeconfig = Kubeconfig::from_yaml(text).map_err(|_| missing("valid kubeconfig"))?;
        let cluster = kubeconfig.clusters.into_iter().find_map(|cluster| cluster.cluster);
        let cluster = cluster.ok_or(missing("cluster"))?;
        let ca = cluster.certificate_authority_data.and_then(|data| STANDARD.decode(data).ok());
        let ca_pem = ca.and_then(|ca| String::from_utf8(ca).ok()).ok_or(missing("authority"))?;
        Ok(Self { server: cluster.server.ok_or(missing("address"))?, ca_pem })
    }

    /// Reads the ConfigMap's data and believes it only if the token has signed it and the CA's key has the hash.
    ///
    /// # Errors
    /// [`DiscoveryError`] says what is wrong.
    pub fn verified(
        data: &BTreeMap<String, String>,
        token: &BootstrapToken,
        expected: &KeyHash,
    ) -> Result<Self, DiscoveryError> {
        let id = token.id().to_owned();
        let text = data.get(KUBECONFIG).ok_or(DiscoveryError::Incomplete("kubeconfig"))?;
        let Some(signature) = data.get(&format!("{SIGNATURE}{id}")) else {
            return Err(DiscoveryError::UnknownToken { id });
        };
        if !is_signed(text, signature, token) {
            return Err(DiscoveryError::WrongSecret { id });
        }
        let info = Self::read(data)?;
        // Only the first certificate is believed: a hash says nothing of others.
        let found =
            KeyHash::of_certificate(&info.ca_pem).map_err(|_| DiscoveryError::Incomplete("authority"))?;
        if found != *expected {
            return Err(DiscoveryError::WrongAuthority { expected: *expected, found });
        }
        Ok(Self { ca_pem: first(&info.ca_pem).to_owned(), ..info })
    }
}

fn first(pem: &str) -> &str {
    const END: &str = "-----END CERTIFICATE-----";
    pem.find(END).and_then(|at| pem.get(..at + END.len())).unwrap_or(pem)
}

/// Checks a JSON Web Signature that leaves out what it signs (RFC 7515, appendix F).
fn is_signed(content: &str, signature: &str, token: &BootstrapToken) -> bool {
    let Some((header, tag)) = signature.split_once("..") else { return false };
    let decoded = URL_SAFE_NO_PAD.decode(header).ok();
    let decoded =
        decoded.and_then(|header| serde_json::from_slice::<Value>(&header).ok()).unwrap_or_default();
    let signed = format!("{header}.{}", URL_SAFE_NO_PAD.encode(content));
    let key = hmac::Key::new(hmac::HMAC_SHA256, token.secret().as_bytes());
    let tag = URL_SAFE_NO_PAD.decode(tag).unwrap_or_default();
    decoded["alg"] == "HS256"
        && decoded["kid"] == token.id()
        && hmac::verify(&key, signed.as_bytes(), &tag).is_ok()
}
