//! A store whose values are encrypted.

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

use super::Encryption;
use super::chain::{Opened, plain};
use crate::stock::Translation;

/// Encrypts what goes into another store, and decrypts what comes out of it. Nobody can compare values: the same object looks different each time.
#[derive(Debug)]
#[doc(hidden)]
pub struct EncryptedStore {
    inner: Arc<dyn Store>,
    encryption: Encryption,
}

/// Stored data that nobody can read.
fn corrupt(what: String) -> Error {
    Error::Corrupt { what }
}

impl Encryption {
    /// The key as it is in the store, which a sealed value is bound to.
    fn place(&self, key: &Bytes) -> Bytes {
        self.1.as_ref().map_or_else(|| key.clone(), |keys| keys.key(key))
    }

    async fn open_value(&self, key: &Bytes, value: &Bytes) -> Result<Opened, String> {
        match self.rules().of(key) {
            Some(chain) => chain.open(value, &self.place(key)).await,
            None => plain(value),
        }
    }

    /// Whether the key of a stored value is there. That of a KMS which is away is presumed: it often runs in a pod of this cluster.
    pub(crate) async fn try_key(&self, found: &KeyValue) -> Result<(), String> {
        if self.rules().of(&found.key).is_some_and(|chain| chain.waits_for_service(&found.value)) {
            return Ok(());
        }
        // `aescbc` with a wrong key makes noise, and does not always notice.
        let (plain, _) = self.open_value(&found.key, &found.value).await?;
        let is_json = serde_json::from_slice::<serde::de::IgnoredAny>(&plain).is_ok();
        if is_json || plain == found.value || (self.1.is_some() && plain.starts_with(b"k8s\0")) {
            Ok(())
        } else {
            Err("what was decrypted is not JSON".to_owned())
        }
    }

    async fn decrypt(&self, kv: &mut KeyValue) -> Result<(), String> {
        // Keys without values, and those that are gone.
        if !kv.value.is_empty() {
            kv.value = self.open_value(&kv.key, &kv.value).await?.0;
        }
        Ok(())
    }

    /// The same with an error that names the key among others.
    async fn decrypt_all(&self, kvs: impl IntoIterator<Item = &mut KeyValue> + Send) -> Result<()> {
        for kv in kvs.into_iter().collect::<Vec<_>>() {
            if let Err(reason) = self.decrypt(kv).await {
                let key = String::from_utf8_lossy(&kv.key);
                return Err(corrupt(format!("unable to transform key {key:?}: {reason}")));
            }
        }
        Ok(())
    }

    fn encrypt(&self, txn: &mut TxnRequest) -> Result<()> {
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                Op::Put(put) if !put.ignore_value => {
                    if let Some(chain) = self.rules().of(&put.key) {
                        let unavailable = |reason| Error::Unavailable { reason };
                        put.value = chain.seal(&put.value, &self.place(&put.key)).map_err(unavailable)?;
                    }
                }
                Op::Txn(inner) => self.encrypt(inner)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Decrypts what a transaction has read. Boxed, since one may hold another.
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
    #[doc(hidden)]
    pub fn new(inner: Arc<dyn Store>, encryption: Encryption) -> Self {
        Self { inner, encryption }
    }

    /// Where what is encrypted goes.
    #[doc(hidden)]
    pub fn inner(&self) -> &Arc<dyn Store> {
        &self.inner
    }

    #[doc(hidden)]
    pub fn encryption(&self) -> &Encryption {
        &self.encryption
    }

    /// Whether a value would be encrypted otherwise today, so that it is worth writing although it does not change.
    #[doc(hidden)]
    pub async fn is_stale(&self, key: &Bytes) -> Result<bool> {
        let Some(found) = self.inner.get(key.clone()).await? else { return Ok(false) };
        Ok(self.encryption.open_value(key, &found.value).await.map_err(corrupt)?.1)
    }
}

#[async_trait]
impl Store for EncryptedStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        if request.content != RangeContent::KeysAndValues {
            return self.inner.range(request).await;
        }
        let is_one = matches!(request.range, KeyRange::Key(_));
        let mut response = self.inner.range(request).await?;
        match response.kvs.as_mut_slice() {
            [one] if is_one => self.encryption.decrypt(one).await.map_err(corrupt)?,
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
        let (revision, progress) = (stream.revision(), stream.progress());
        let encryption = self.encryption.clone();
        // It ends after an error, as every watch does.
        let decrypted = futures::stream::unfold(Some(stream), move |stream| {
            let encryption = encryption.clone();
            async move {
                let mut stream = stream?;
                let response = match stream.next().await? {
                    Ok(response) => encryption.decrypt_events(response).await,
                    Err(error) => Err(error),
                };
                let next = response.is_ok().then_some(stream);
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

    async fn defragment(&self) -> Result<()> {
        self.inner.defragment().await
    }

    async fn head(&self) -> Result<Revision> {
        self.inner.head().await
    }

    async fn status(&self) -> Result<StoreStatus> {
        self.inner.status().await
    }
}
