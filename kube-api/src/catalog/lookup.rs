//! Looking up objects: from the watch cache where it has them, and otherwise from the store.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use kube_api_kinds::apply::Live;
use kube_api_kinds::convert;
use kube_api_kinds::kinds::{Kind, Kinds};
use kube_api_kinds::lookup::{Lookup, Webhook};
use kube_api_schema::dated::Dated;
use kube_api_schema::error::Result;
use kube_api_schema::object;
use kube_api_schema::object::{is_deleting, labels};
use kube_api_storage::cache::Cache;
use kube_api_storage::keys;
use kube_api_storage::stored::Stored;
use kube_store::{KeyValue, StoreExt};
use serde_json::{Map, Value};

use super::Reader;

impl Reader {
    /// The watch cache whose objects are those in the store, byte for byte.
    pub(crate) fn plain(&self, kind: &Kind) -> Option<Cache> {
        let is_plain = !kind.converts() && kind.strategy.converter().is_none();
        self.catalog().cache(kind).filter(|_| is_plain && !kind.strategy.lifecycle().expires).cloned()
    }

    /// An object from the watch cache, decoded; read from the store where the cache does not have it.
    pub(crate) async fn nearby(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>> {
        let Some(kind) = self.catalog().resource(group, plural) else { return Ok(None) };
        let key = keys::key(&kind, namespace, name);
        let near = self.plain(&kind).and_then(|cache| cache.near(&key));
        let known = near.map(|near| self.known.value(&kind, key, near.revision, || near.into()));
        // One that is being deleted may be gone by now, and another one have its name.
        match known.filter(|object| !is_deleting(object)) {
            Some(known) => Ok(Some(known)),
            None => self.lookup(group, plural, namespace, name).await,
        }
    }

    /// All objects in a namespace, or everywhere; `None`: only the store can tell.
    fn all_near(&self, kind: &Kind, namespace: &str) -> Option<Vec<Arc<Value>>> {
        let found = self.plain(kind)?.all_near(&keys::prefix(kind, namespace))?;
        let value = |(key, near): (Bytes, Dated)| self.known.value(kind, key, near.revision, || near.into());
        Some(found.into_iter().map(value).collect())
    }

    /// What was read from the store, with the object in the version of `kind`.
    pub(crate) async fn converted(&self, kind: &Kind, stored: Stored) -> Result<Stored> {
        let Some(converter) = kind.strategy.converter() else { return Ok(stored) };
        let Live { object, owners, .. } = Live::read(&stored.bytes, stored.revision)?;
        let object = convert::one(&*converter, object, &kind.api_version(), self).await?;
        Ok(stored.with(object::encode_owned(&object, &owners)?))
    }

    /// The object of a built-in kind in its storage version, if it exists.
    pub(crate) async fn lookup(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>> {
        let Some(kind) = self.catalog().resource(group, plural) else { return Ok(None) };
        match self.store.get(keys::key(&kind, namespace, name)).await? {
            Some(found) => self.known(&kind, found).await.map(Some),
            None => Ok(None),
        }
    }

    /// All objects of a kind in a namespace, or everywhere, as they are in the store.
    pub(crate) async fn all(&self, group: &str, plural: &str, namespace: &str) -> Result<Vec<Arc<Value>>> {
        let Some(kind) = self.catalog().resource(group, plural) else { return Ok(Vec::new()) };
        let range = self.store.list(keys::prefix(&kind, namespace)).await?;
        let mut found = Vec::with_capacity(range.kvs.len());
        for kv in range.kvs {
            found.push(self.known(&kind, kv).await?);
        }
        Ok(found)
    }

    async fn known(&self, kind: &Kind, read: KeyValue) -> Result<Arc<Value>> {
        if kind.strategy.converter().is_none() {
            return Ok(self.known.value(kind, read.key.clone(), read.mod_revision, || read.into()));
        }
        self.converted(kind, read.into()).await?.value(kind).map(Arc::new)
    }
}

#[async_trait]
impl Lookup for Reader {
    async fn get(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>> {
        self.nearby(group, plural, namespace, name).await
    }

    /// They come from the watch cache, unless the object is so new that only the store has it.
    async fn labels(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Map<String, Value>>> {
        let Some(kind) = self.catalog().resource(group, plural) else { return Ok(None) };
        let known = self.cache(&kind)?.entry(&keys::key(&kind, namespace, name)).map(|entry| entry.labels());
        if known.is_some() {
            return Ok(known);
        }
        let found = self.nearby(group, plural, namespace, name).await?;
        Ok(found.map(|object| labels(&object)))
    }

    async fn list(&self, group: &str, plural: &str, namespace: &str) -> Result<Vec<Arc<Value>>> {
        let Some(kind) = self.catalog().resource(group, plural) else { return Ok(Vec::new()) };
        match self.all_near(&kind, namespace) {
            Some(near) => Ok(near),
            None => self.all(group, plural, namespace).await,
        }
    }

    fn dials_endpoints(&self) -> bool {
        self.config.dial_endpoints
    }

    fn webhook(&self, host: &str) -> Option<Arc<dyn Webhook>> {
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
