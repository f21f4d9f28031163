//! Object lookups that read from the watch cache and fall back to the store.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::convert;
use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_kinds::lookup::{InProcessWebhook, Lookup};
use kube_api_schema::error::Result;
use kube_api_schema::object;
use kube_api_schema::object::{is_deleting, labels};
use kube_api_schema::versioned_object::VersionedObject;
use kube_api_storage::cache::WatchCache;
use kube_api_storage::keys;
use kube_api_storage::stored::StoredObject;
use kube_store::{KeyValue, StoreExt};
use serde_json::{Map, Value};

use super::ApiStateReader;

impl ApiStateReader {
    /// Returns the watch cache of a kind, if its objects are byte-identical to those in the store.
    pub(crate) fn verbatim_cache(&self, kind: &Kind) -> Option<WatchCache> {
        let is_converted = kind.converts() || kind.converter().is_some();
        if is_converted || kind.rules.lifecycle().expires {
            return None;
        }
        self.catalog().cache(kind).cloned()
    }

    /// Returns a decoded object from the watch cache, or from the store on a cache miss.
    pub(crate) async fn get_cached(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>> {
        let Some(kind) = self.catalog().resource(group, plural) else { return Ok(None) };
        let key = keys::key(&kind, namespace, name);
        let cached = self.verbatim_cache(&kind).and_then(|cache| cache.get_with_own_writes(&key));
        if let Some(cached) = cached {
            let object = self.decode_cached(&kind, key, cached);
            // A terminating object may already be deleted and recreated under the same name, so it is read
            // from the store.
            if !is_deleting(&object) {
                return Ok(Some(object));
            }
        }
        self.lookup(group, plural, namespace, name).await
    }

    /// Lists objects from the watch cache, in one namespace or in all. Returns `None` if the store must be
    /// read instead.
    fn list_cached(&self, kind: &Kind, namespace: &str) -> Option<Vec<Arc<Value>>> {
        let found = self.verbatim_cache(kind)?.list_with_own_writes(&keys::prefix(kind, namespace))?;
        Some(found.into_iter().map(|(key, cached)| self.decode_cached(kind, key, cached)).collect())
    }

    fn decode_cached(&self, kind: &Kind, key: Bytes, cached: VersionedObject) -> Arc<Value> {
        self.decode_cache.get_or_decode(kind, key, cached.revision, || cached.into())
    }

    /// Converts an object read from the store to the version of `kind`.
    pub(crate) async fn convert_stored(&self, kind: &Kind, stored: StoredObject) -> Result<StoredObject> {
        let Some(converter) = kind.converter() else { return Ok(stored) };
        let LiveObject { object, managed_fields: owners, .. } =
            LiveObject::read(&stored.bytes, stored.revision)?;
        let object = convert::convert_one(&*converter, object, &kind.api_version(), self).await?;
        Ok(stored.with(object::encode_with_managed_fields(&object, &owners)?))
    }

    /// Reads an object of a built-in kind from the store, in its storage version.
    pub(crate) async fn lookup(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>> {
        let Some(kind) = self.catalog().resource(group, plural) else { return Ok(None) };
        match self.store.get(keys::key(&kind, namespace, name)).await? {
            Some(found) => self.decode_stored(&kind, found).await.map(Some),
            None => Ok(None),
        }
    }

    /// Lists the objects of a kind from the store, in one namespace or in all.
    pub(crate) async fn list_from_store(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
    ) -> Result<Vec<Arc<Value>>> {
        let Some(kind) = self.catalog().resource(group, plural) else { return Ok(Vec::new()) };
        let range = self.store.list(keys::prefix(&kind, namespace)).await?;
        let mut found = Vec::with_capacity(range.kvs.len());
        for kv in range.kvs {
            found.push(self.decode_stored(&kind, kv).await?);
        }
        Ok(found)
    }

    async fn decode_stored(&self, kind: &Kind, kv: KeyValue) -> Result<Arc<Value>> {
        if kind.converter().is_none() {
            return Ok(self.decode_cache.get_or_decode(kind, kv.key.clone(), kv.mod_revision, || kv.into()));
        }
        self.convert_stored(kind, kv.into()).await?.value(kind).map(Arc::new)
    }
}

#[async_trait]
impl Lookup for ApiStateReader {
    async fn get(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>> {
        self.get_cached(group, plural, namespace, name).await
    }

    /// Keeps the object out of the decode cache, where it would displace those that every write needs.
    async fn get_once(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>> {
        if let Some(kind) = self.catalog().resource(group, plural)
            && let Some(cache) = self.verbatim_cache(&kind)
            && let Some(cached) = cache.get_with_own_writes(&keys::key(&kind, namespace, name))
            && let Ok(live) = StoredObject::from(cached).live(&kind)
            && !is_deleting(&live.object)
        {
            return Ok(Some(Arc::new(live.object)));
        }
        self.lookup(group, plural, namespace, name).await
    }

    /// Reads an object's labels from the watch cache, or from the store if the cache has not seen the object yet.
    async fn labels(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Map<String, Value>>> {
        let Some(kind) = self.catalog().resource(group, plural) else { return Ok(None) };
        let cached_labels =
            self.cache(&kind)?.entry(&keys::key(&kind, namespace, name)).map(|entry| entry.labels());
        if cached_labels.is_some() {
            return Ok(cached_labels);
        }
        let found = self.get_cached(group, plural, namespace, name).await?;
        Ok(found.map(|object| labels(&object)))
    }

    async fn list(&self, group: &str, plural: &str, namespace: &str) -> Result<Vec<Arc<Value>>> {
        let Some(kind) = self.catalog().resource(group, plural) else { return Ok(Vec::new()) };
        match self.list_cached(&kind, namespace) {
            Some(cached) => Ok(cached),
            None => self.list_from_store(group, plural, namespace).await,
        }
    }

    fn dials_endpoints(&self) -> bool {
        self.config.dial_endpoints
    }

    fn webhook(&self, host: &str) -> Option<Arc<dyn InProcessWebhook>> {
        self.config.webhooks.get(host)
    }

    fn suffix(&self) -> String {
        Self::suffix(self)
    }

    fn kinds(&self) -> Option<Arc<Kinds>> {
        Some(Arc::clone(&self.catalog().kinds))
    }

    fn serves(&self, group: &str, plural: &str) -> bool {
        self.catalog().resource(group, plural).is_some()
    }
}
