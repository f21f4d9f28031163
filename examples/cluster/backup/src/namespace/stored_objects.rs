//! Reads objects from a store through the API server's storage layers, without starting a server.

use std::path::PathBuf;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube_api::Level;
use kube_api::kinds::Kinds;
use kube_api_storage::encrypt::{EncryptedStore, Encryption};
use kube_api_storage::stock::{self, StoreTranslation, UpstreamKeyTranslation, UpstreamValueTranslation};
use kube_shared_base::bounded;
use kube_store::bytes::Bytes;
use kube_store::{
    AutoCompaction, Config, Error, KeyValue, MemoryStore, RangeRequest, Result, Revision, Store, StoreExt,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The name of the EncryptionConfiguration in a backup and in a kept namespace's file.
pub(super) const ARCHIVED_KEYS: &str = "pki/encryption.yaml";
pub(super) const MAX_KEY_FILE_BYTES: u64 = 1 << 20;
const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";
/// The number of objects in one read. Each may take 1.5 MiB.
const PAGE_SIZE: usize = 32;

/// A stored value that is no readable object. It concerns only that object, unlike an error of the store.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecodeError {
    #[error("it is encrypted, and there is no EncryptionConfiguration")]
    NoKeys,
    #[error("it is encrypted, and its keys cannot be loaded: {0}")]
    InvalidKeys(kube_api::Error),
    #[error("it cannot be decrypted: {0}")]
    Undecryptable(String),
    #[error("it is no object: {0}")]
    Encoding(kube_api::Error),
    #[error("it does not match its kind: {0}")]
    Shape(#[from] serde_json::Error),
}

pub(super) type Decoded<T> = std::result::Result<T, DecodeError>;

/// A store in either key layout, addressed by this API server's keys.
#[derive(Debug)]
pub(super) struct StoredObjects {
    store: Arc<dyn Store>,
    upstream_keys: Option<UpstreamKeyTranslation>,
    key_files: Vec<KeyFile>,
}

/// An EncryptionConfiguration. It is loaded only for an encrypted value, because loading calls its KMS plugins.
#[derive(Debug)]
struct KeyFile {
    path: PathBuf,
    loaded: Option<LoadedKeys>,
}

#[derive(Debug)]
struct LoadedKeys {
    text: Vec<u8>,
    store: EncryptedStore,
}

impl StoredObjects {
    /// Detects the layout by the store's namespaces. An encrypted value is tried with each of `key_files`.
    pub(super) async fn open(store: Arc<dyn Store>, key_files: &[PathBuf]) -> Result<Self> {
        let upstream_keys = UpstreamKeyTranslation::detect(&*store, stock::PREFIX)
            .await
            .map_err(|error| Error::Unavailable { reason: error.to_string() })?;

        let key_files = key_files.iter().map(|path| KeyFile { path: path.clone(), loaded: None }).collect();
        let store = match &upstream_keys {
            Some(translation) => translation.clone().over(store),
            None => store,
        };
        Ok(Self { store, upstream_keys, key_files })
    }

    /// Returns the store with translated keys, and with its values as they are stored.
    pub(super) fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    /// Translates a key or prefix to the store's own layout.
    pub(super) fn stored_key(&self, key: impl Into<Bytes>) -> Bytes {
        match &self.upstream_keys {
            Some(translation) => translation.key(&key.into()),
            None => key.into(),
        }
    }

    pub(super) async fn get(&self, key: impl Into<Bytes>, revision: Revision) -> Result<Option<KeyValue>> {
        let request = RangeRequest::key(key).at_revision(revision);
        Ok(self.store.range(request).await?.kvs.pop())
    }

    pub(super) fn list(&self, prefix: impl Into<Bytes>, revision: Revision) -> PagedList {
        let store = Arc::clone(&self.store);
        PagedList {
            store,
            prefix: prefix.into(),
            revision,
            page: Vec::new().into_iter(),
            after: None,
            has_more: true,
        }
    }

    /// Decodes a value that was read at `revision`, in the API version in which it is stored.
    pub(super) async fn decode<T: DeserializeOwned>(
        &mut self,
        stored: &KeyValue,
        revision: Revision,
    ) -> Result<Decoded<T>> {
        let object = if stored.value.starts_with(ENCRYPTED_PREFIX) {
            self.decode_encrypted(stored, revision).await?
        } else {
            self.decode_plaintext(stored.clone())
        };
        Ok(object.and_then(|object| Ok(serde_json::from_value(object)?)))
    }

    async fn decode_encrypted(&mut self, stored: &KeyValue, revision: Revision) -> Result<Decoded<Value>> {
        let mut failure = DecodeError::NoKeys;
        let is_upstream = self.upstream_keys.is_some();

        for file in &mut self.key_files {
            let store = match file.load(&self.store, self.upstream_keys.as_ref()).await {
                Ok(store) => store,
                Err(DecodeError::NoKeys) => continue,
                Err(error) => {
                    failure = error;
                    continue;
                }
            };

            let request = RangeRequest::key(stored.key.clone()).at_revision(revision);
            let plaintext = match store.range(request).await {
                Ok(mut response) => response.kvs.pop().unwrap_or_default(),
                Err(Error::Corrupt { what }) => {
                    failure = DecodeError::Undecryptable(what);
                    continue;
                }
                Err(error) => return Err(error),
            };

            // With a wrong key of the right name, `aescbc` may return garbage.
            match decode_value(plaintext, is_upstream) {
                Ok(object) => return Ok(Ok(object)),
                Err(error) => failure = error,
            }
        }
        Ok(Err(failure))
    }

    fn decode_plaintext(&self, stored: KeyValue) -> Decoded<Value> {
        decode_value(stored, self.upstream_keys.is_some())
    }
}

impl KeyFile {
    /// Returns `store` behind the file's current keys.
    async fn load(
        &mut self,
        store: &Arc<dyn Store>,
        upstream_keys: Option<&UpstreamKeyTranslation>,
    ) -> Decoded<&EncryptedStore> {
        let text = match bounded::read_regular(&self.path, MAX_KEY_FILE_BYTES) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Err(DecodeError::NoKeys),
            // `Encryption::open` names the cause of any other failure.
            text => text.unwrap_or_default(),
        };

        let loaded = match self.loaded.take() {
            Some(loaded) if loaded.text == text => loaded,
            _ => {
                let encryption =
                    Encryption::open(self.path.clone()).await.map_err(DecodeError::InvalidKeys)?;
                let encryption = encryption.with_keys(upstream_keys.cloned());
                LoadedKeys { text, store: EncryptedStore::new(Arc::clone(store), encryption) }
            }
        };
        Ok(&self.loaded.insert(loaded).store)
    }
}

fn decode_value(mut plaintext: KeyValue, is_upstream: bool) -> Decoded<Value> {
    if is_upstream {
        UpstreamValueTranslation::new(Level::LATEST).read(&mut plaintext);
    }

    let mut object = kube_api_schema::object::decode(&plaintext.value, plaintext.mod_revision)
        .map_err(DecodeError::Encoding)?;
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    let kind = object["kind"].as_str().unwrap_or_default();
    if let Some(kind) = Kinds::at(Level::LATEST).of_object(api_version, kind) {
        kind.from_storage(&mut object);
    }
    Ok(object)
}

/// The keys below a prefix at one revision, read a page at a time.
pub(super) struct PagedList {
    store: Arc<dyn Store>,
    prefix: Bytes,
    revision: Revision,
    page: std::vec::IntoIter<KeyValue>,
    after: Option<Bytes>,
    has_more: bool,
}

impl PagedList {
    pub(super) async fn next(&mut self) -> Result<Option<KeyValue>> {
        if self.page.as_slice().is_empty() && self.has_more {
            let prefix = self.prefix.clone();
            let page =
                self.store.list_page(prefix, self.after.take(), PAGE_SIZE, Some(self.revision)).await?;
            self.after = page.kvs.last().map(|last| last.key.clone());
            self.has_more = page.more && self.after.is_some();
            self.page = page.kvs.into_iter();
        }
        Ok(self.page.next())
    }
}

/// Returns a store for the keys of one namespace. Its caller bounds their size.
pub(super) fn scratch_store() -> Result<Arc<dyn Store>> {
    const UNLIMITED: u32 = u32::MAX;

    let config = Config {
        max_request_bytes: UNLIMITED as usize,
        quota_bytes: u64::from(UNLIMITED) << 8,
        auto_compaction: AutoCompaction::Off,
        pack: false,
        ..Config::default()
    };
    Ok(Arc::new(MemoryStore::with_config(config)?))
}

/// Returns the name of a claim's PersistentVolume.
pub(super) fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}

/// Whether a volume's `claimRef` is in `namespace`. A claim proves nothing, because it can name anybody's volume.
pub(super) fn is_claimed_from(volume: &PersistentVolume, namespace: &str) -> bool {
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    claim.is_some_and(|claim| claim.namespace.as_deref() == Some(namespace))
}
