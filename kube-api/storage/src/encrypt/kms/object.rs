//! The stored form of a KMS v2 value: its ciphertext, and the DEK seed as encrypted by the KMS plugin.

use std::collections::BTreeMap;

use kube_api_values::names::dns1123_subdomain;
use prost::Message;
use sha2::{Digest, Sha256};

/// Size limits in bytes: for the encrypted seed and the key ID each, and for all annotations together.
const MAX_DEK_SOURCE_BYTES: usize = 1024;
const MAX_ANNOTATIONS_BYTES: usize = 32 * 1024;

/// The message `EncryptedObject` of `k8s.io/apiserver/pkg/storage/value/encrypt/envelope/kmsv2/v2`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct EncryptedObject {
    /// The encrypted value.
    #[prost(bytes = "vec", tag = "1")]
    pub(super) data: Vec<u8>,
    /// The ID of the KMS key that encrypted the seed.
    #[prost(string, tag = "2")]
    pub(super) key_id: String,
    /// The encrypted DEK seed.
    #[prost(bytes = "vec", tag = "3")]
    pub(super) seed: Vec<u8>,
    /// Metadata from the KMS plugin, which is passed back to it for decryption.
    #[prost(btree_map = "string, bytes", tag = "4")]
    pub(super) annotations: BTreeMap<String, Vec<u8>>,
    /// Whether `seed` holds a seed (1) or the DEK itself (0).
    #[prost(int32, tag = "5")]
    pub(super) source_type: i32,
}

impl EncryptedObject {
    pub(super) fn decode_and_validate(stored: &[u8]) -> Result<Self, String> {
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

    /// Validates the parts that come from the KMS plugin: the encrypted seed, the key ID and the annotations.
    pub(super) fn check_source(&self) -> Result<(), String> {
        let length = self.seed.len();
        if length == 0 {
            return Err("failed to validate encrypted DEK source: encrypted DEK source is empty".to_owned());
        }
        if length > MAX_DEK_SOURCE_BYTES {
            return Err(format!(
                "failed to validate encrypted DEK source: encrypted DEK source is {length} bytes, which exceeds the max size of {MAX_DEK_SOURCE_BYTES}"
            ));
        }
        check_key_id(&self.key_id).map_err(|error| format!("failed to validate key id: {error}"))?;
        let size: usize = self.annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
        if size > MAX_ANNOTATIONS_BYTES {
            return Err(format!(
                "failed to validate annotations: total size of annotations is {size}, which exceeds the max size of {MAX_ANNOTATIONS_BYTES}"
            ));
        }
        let is_invalid = |key: &&String| !key.contains('.') || !dns1123_subdomain(key).is_empty();
        match self.annotations.keys().find(is_invalid) {
            Some(key) => Err(format!(
                "failed to validate annotations: annotations: Invalid value: {key:?}: should be a domain with at least two segments separated by dots"
            )),
            None => Ok(()),
        }
    }

    /// Returns the cache key of this object's DEK seed.
    pub(super) fn seed_cache_key(&self) -> Vec<u8> {
        Self { data: Vec::new(), ..self.clone() }.encode_to_vec()
    }

    /// Encodes this object for storage, with `data` as its ciphertext.
    pub(super) fn encode_with_data(&self, data: Vec<u8>) -> Vec<u8> {
        Self { data, ..self.clone() }.encode_to_vec()
    }
}

pub(super) fn check_key_id(key_id: &str) -> Result<(), String> {
    match key_id.len() {
        0 => Err("keyID is empty".to_owned()),
        length if length > MAX_DEK_SOURCE_BYTES => {
            Err(format!("keyID is {length} bytes, which exceeds the max size of {MAX_DEK_SOURCE_BYTES}"))
        }
        _ => Ok(()),
    }
}

/// Returns the SHA-256 hash of a key ID, which error messages show instead of the ID.
pub(super) fn key_id_hash(key_id: &str) -> String {
    let hash = Sha256::digest(key_id);
    format!("sha256:{}", hex::encode(hash))
}
