//! The stored form of a KMS v2 value: its ciphertext, and the DEK seed as encrypted by the KMS plugin.

use std::collections::BTreeMap;

use kube_api_values::names::dns1123_subdomain;
use prost::Message;
use sha2::{Digest, Sha256};

use super::error::{KeyIdError, KmsError};

/// The size limit of the encrypted seed, and of the key ID.
pub(super) const MAX_DEK_SOURCE_BYTES: usize = 1024;
/// The size limit of all annotations together.
pub(super) const MAX_ANNOTATIONS_BYTES: usize = 32 * 1024;

/// The `source_type` of a value whose DEK itself was encrypted by the plugin.
pub(super) const SOURCE_TYPE_KEY: i32 = 0;
/// The `source_type` of a value whose DEK is derived from a seed.
pub(super) const SOURCE_TYPE_SEED: i32 = 1;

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
    /// [`SOURCE_TYPE_SEED`] or [`SOURCE_TYPE_KEY`].
    #[prost(int32, tag = "5")]
    pub(super) source_type: i32,
}

impl EncryptedObject {
    pub(super) fn decode_and_validate(stored: &[u8]) -> Result<Self, KmsError> {
        let object = Self::decode(stored)?;
        if !matches!(object.source_type, SOURCE_TYPE_KEY | SOURCE_TYPE_SEED) {
            return Err(KmsError::UnknownSourceType(object.source_type));
        }
        if object.data.is_empty() {
            return Err(KmsError::EmptyData);
        }
        object.check_source()?;
        Ok(object)
    }

    /// Validates the parts that come from the KMS plugin: the encrypted seed, the key ID and the annotations.
    pub(super) fn check_source(&self) -> Result<(), KmsError> {
        if self.seed.is_empty() {
            return Err(KmsError::EmptySeed);
        }
        if self.seed.len() > MAX_DEK_SOURCE_BYTES {
            return Err(KmsError::SeedTooLarge(self.seed.len()));
        }
        check_key_id(&self.key_id).map_err(KmsError::KeyId)?;

        let size: usize = self.annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
        if size > MAX_ANNOTATIONS_BYTES {
            return Err(KmsError::AnnotationsTooLarge(size));
        }
        for key in self.annotations.keys() {
            if !key.contains('.') || !dns1123_subdomain(key).is_empty() {
                return Err(KmsError::InvalidAnnotationKey(key.clone()));
            }
        }
        Ok(())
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

pub(super) fn check_key_id(key_id: &str) -> Result<(), KeyIdError> {
    match key_id.len() {
        0 => Err(KeyIdError::Empty),
        length if length > MAX_DEK_SOURCE_BYTES => Err(KeyIdError::TooLong(length)),
        _ => Ok(()),
    }
}

/// Returns the SHA-256 hash of a key ID, which error messages show instead of the ID.
pub(super) fn key_id_hash(key_id: &str) -> String {
    let hash = Sha256::digest(key_id);
    format!("sha256:{}", hex::encode(hash))
}
