//! A store wrapper that encrypts values at rest.
#![expect(missing_docs, reason = "internal")]

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use kube_store::{
    Error, KeyRange, KeyValue, LeaseRequest, LeaseResponse, Op, OpResult, RangeContent, RangeRequest,
    RangeResponse, Result, Revision, Store, StoreExt, StoreStatus, TxnRequest, TxnResponse, WatchRequest,
    WatchResponse, WatchStream,
};

use super::chain::{DecryptedValue, read_unencrypted};
use super::{Encryption, TransformError};
use crate::stock::StoreTranslation;

/// Wraps another store, encrypting writes and decrypting reads. Values cannot be compared in transactions,
/// because the same object encrypts differently each time.
#[derive(Debug)]
pub struct EncryptedStore {
    inner: Arc<dyn Store>,
    encryption: Encryption,
}

/// Builds the error for stored data that cannot be decrypted.
fn corrupt(error: TransformError) -> Error {
    Error::Corrupt { what: error.to_string() }
}

impl Encryption {
    /// Returns the key as it appears in the underlying store, which an encrypted value is bound to.
    fn storage_key(&self, key: &Bytes) -> Bytes {
        match &self.upstream_keys {
            Some(translation) => translation.key(key),
            None => key.clone(),
        }
    }

    async fn decrypt_value(&self, key: &Bytes, value: &Bytes) -> Result<DecryptedValue, TransformError> {
        match self.rules().chain_for_key(key) {
            Some(chain) => chain.decrypt(value, &self.storage_key(key)).await,
            None => read_unencrypted(value),
        }
    }

    /// Checks that a stored value can be decrypted. A KMS plugin that is unreachable, slow or throttled is
    /// assumed to have the encryption key, since the plugin often runs in a pod of this cluster.
    pub(crate) async fn check_decryptable(&self, found: &KeyValue) -> Result<(), TransformError> {
        if let Some(chain) = self.rules().chain_for_key(&found.key)
            && chain.needs_unhealthy_kms(&found.value)
        {
            return Ok(());
        }

        let plain = match self.decrypt_value(&found.key, &found.value).await {
            Ok(value) => value.plain,
            Err(error) if error.is_transient() => {
                tracing::warn!(%error, "some objects are unreadable until the KMS plugin answers");
                return Ok(());
            }
            Err(error) => return Err(error),
        };

        // With a wrong key, `aescbc` may return garbage instead of an error.
        let is_json = serde_json::from_slice::<serde::de::IgnoredAny>(&plain).is_ok();
        let is_upstream_protobuf = self.upstream_keys.is_some() && plain.starts_with(b"k8s\0");
        let was_unencrypted = plain == found.value;
        if is_json || is_upstream_protobuf || was_unencrypted { Ok(()) } else { Err(TransformError::Garbage) }
    }

    async fn decrypt(&self, kv: &mut KeyValue) -> Result<(), TransformError> {
        // Keys-only results and delete events have no value.
        if !kv.value.is_empty() {
            kv.value = self.decrypt_value(&kv.key, &kv.value).await?.plain;
        }
        Ok(())
    }

    /// Decrypts several stored values. The error names the storage key of the value that failed.
    async fn decrypt_all(&self, kvs: impl IntoIterator<Item = &mut KeyValue> + Send) -> Result<()> {
        for kv in kvs.into_iter().collect::<Vec<_>>() {
            if let Err(reason) = self.decrypt(kv).await {
                let key = String::from_utf8_lossy(&kv.key);
                return Err(Error::Corrupt { what: format!("unable to transform key {key:?}: {reason}") });
            }
        }
        Ok(())
    }

    fn encrypt(&self, txn: &mut TxnRequest) -> Result<()> {
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                Op::Put(put) if !put.ignore_value => {
                    if let Some(chain) = self.rules().chain_for_key(&put.key) {
                        put.value = chain
                            .encrypt(&put.value, &self.storage_key(&put.key))
                            .map_err(|error| Error::Unavailable { reason: error.to_string() })?;
                    }
                }
                Op::Txn(inner) => self.encrypt(inner)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Decrypts the values in a transaction's response. Boxed because transactions can be nested.
    fn decrypt_results<'r>(&'r self, response: &'r mut TxnResponse) -> BoxFuture<'r, Result<()>> {
        Box::pin(async move {
            for result in &mut response.results {
                match result {
                    OpResult::Range(range) => self.decrypt_all(&mut range.kvs).await?,
                    OpResult::Put(put) => self.decrypt_all(&mut put.prev).await?,
                    OpResult::Delete(delete) => self.decrypt_all(&mut delete.prev).await?,
                    OpResult::Txn(inner) => self.decrypt_results(inner).await?,
                }
            }
            Ok(())
        })
    }

    async fn decrypt_events(&self, mut response: WatchResponse) -> Result<WatchResponse> {
        for event in &mut response.events {
            self.decrypt_all([&mut event.kv]).await?;
            self.decrypt_all(&mut event.prev).await?;
        }
        Ok(response)
    }
}

impl EncryptedStore {
    pub fn new(inner: Arc<dyn Store>, encryption: Encryption) -> Self {
        Self { inner, encryption }
    }

    /// Returns the underlying store, which holds the encrypted values.
    pub fn inner(&self) -> &Arc<dyn Store> {
        &self.inner
    }

    pub fn encryption(&self) -> &Encryption {
        &self.encryption
    }

    /// Returns whether a stored value is not encrypted with the current write key, so that even an unchanged
    /// object should be rewritten.
    pub async fn is_stale(&self, key: &Bytes) -> Result<bool> {
        let Some(found) = self.inner.get(key.clone()).await? else { return Ok(false) };
        let value = self.encryption.decrypt_value(key, &found.value).await.map_err(corrupt)?;
        Ok(value.is_stale)
    }
}

#[async_trait]
impl Store for EncryptedStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        if request.content != RangeContent::KeysAndValues {
            return self.inner.range(request).await;
        }
        let is_single_key = matches!(request.range, KeyRange::Key(_));
        let mut response = self.inner.range(request).await?;
        match response.kvs.as_mut_slice() {
            [one] if is_single_key => self.encryption.decrypt(one).await.map_err(corrupt)?,
            several => self.encryption.decrypt_all(several).await?,
        }
        Ok(response)
    }

    async fn txn(&self, mut request: TxnRequest) -> Result<TxnResponse> {
        self.encryption.encrypt(&mut request)?;
        let mut response = self.inner.txn(request).await?;
        self.encryption.decrypt_results(&mut response).await?;
        Ok(response)
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        let stream = self.inner.watch(request).await?;
        let revision = stream.revision();
        let progress = stream.progress();
        let encryption = self.encryption.clone();
        // Like any watch, the stream ends after an error.
        let decrypted = futures::stream::unfold(Some(stream), move |stream| {
            let encryption = encryption.clone();
            async move {
                let mut stream = stream?;
                let response = match stream.next().await? {
                    Ok(response) => encryption.decrypt_events(response).await,
                    Err(error) => Err(error),
                };
                let next = if response.is_ok() { Some(stream) } else { None };
                Some((response, next))
            }
        });
        Ok(WatchStream::new(revision, progress, decrypted))
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.inner.compact(revision).await
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        self.inner.lease(request).await
    }

    fn maintenance(&self) -> Option<&dyn kube_store::Maintenance> {
        self.inner.maintenance()
    }

    async fn head(&self) -> Result<Revision> {
        self.inner.head().await
    }

    async fn status(&self) -> Result<StoreStatus> {
        self.inner.status().await
    }
}
