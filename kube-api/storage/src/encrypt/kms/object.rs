//! What is stored of a value: itself, encrypted, and the seed of its key as the service has encrypted that.

use std::collections::BTreeMap;

use kube_api_schema::names::dns1123_subdomain;
use prost::Message;
use sha2::{Digest, Sha256};

/// The largest encrypted seed and name of a key, and all annotations together, in bytes.
const MAX_SOURCE: usize = 1024;
const MAX_ANNOTATIONS: usize = 32 * 1024;

/// The message `EncryptedObject` of `k8s.io/apiserver/pkg/storage/value/encrypt/envelope/kmsv2/v2`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct EncryptedObject {
    /// The value.
    #[prost(bytes = "vec", tag = "1")]
    pub(super) data: Vec<u8>,
    /// What the service calls its own key.
    #[prost(string, tag = "2")]
    pub(super) key_id: String,
    /// The encrypted seed.
    #[prost(bytes = "vec", tag = "3")]
    pub(super) seed: Vec<u8>,
    /// What the service wants to be told when it decrypts the seed.
    #[prost(btree_map = "string, bytes", tag = "4")]
    pub(super) annotations: BTreeMap<String, Vec<u8>>,
    /// Whether it is a seed (1), or the key itself (0).
    #[prost(int32, tag = "5")]
    pub(super) source_type: i32,
}

impl EncryptedObject {
    pub(super) fn read(stored: &[u8]) -> Result<Self, String> {
        let object = Self::decode(stored).map_err(|error| error.to_string())?;
        if !matches!(object.source_type, 0 | 1) {
            return Err(format!("unknown encryptedDEKSourceType: {}", object.source_type));
        }
        if object.data.is_empty() {
            return Err("encrypted data is empty".to_owned());
        }
        object.check_source()?;
        Ok(object)
    }

    /// Refuses what no service may answer.
    pub(super) fn check_source(&self) -> Result<(), String> {
        let length = self.seed.len();
        if length == 0 {
            return Err("failed to validate encrypted DEK source: encrypted DEK source is empty".to_owned());
        }
        if length > MAX_SOURCE {
            return Err(format!(
                "failed to validate encrypted DEK source: encrypted DEK source is {length} bytes, which exceeds the max size of {MAX_SOURCE}"
            ));
        }
        check_key_id(&self.key_id).map_err(|error| format!("failed to validate key id: {error}"))?;
        let size: usize = self.annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
        if size > MAX_ANNOTATIONS {
            return Err(format!(
                "failed to validate annotations: total size of annotations is {size}, which exceeds the max size of {MAX_ANNOTATIONS}"
            ));
        }
        let wrong = |key: &&String| !key.contains('.') || !dns1123_subdomain(key).is_empty();
        match self.annotations.keys().find(wrong) {
            Some(key) => Err(format!(
                "failed to validate annotations: annotations: Invalid value: {key:?}: should be a domain with at least two segments separated by dots"
            )),
            None => Ok(()),
        }
    }

    /// What tells its seed from others.
    pub(super) fn source(&self) -> Vec<u8> {
        Self { data: Vec::new(), ..self.clone() }.encode_to_vec()
    }

    /// The same about another value, as it is stored.
    pub(super) fn with(&self, data: Vec<u8>) -> Vec<u8> {
        Self { data, ..self.clone() }.encode_to_vec()
    }
}

pub(super) fn check_key_id(key_id: &str) -> Result<(), String> {
    match key_id.len() {
        0 => Err("keyID is empty".to_owned()),
        length if length > MAX_SOURCE => {
            Err(format!("keyID is {length} bytes, which exceeds the max size of {MAX_SOURCE}"))
        }
        _ => Ok(()),
    }
}

/// What messages show of the name of a key.
pub(super) fn shown(key_id: &str) -> String {
    let hash = Sha256::digest(key_id);
    hash.iter().fold("sha256:".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}
