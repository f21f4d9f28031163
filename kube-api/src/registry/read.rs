//! Reading one object.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use kube_store::{KeyValue, RangeRequest, Revision, StoreExt};
use serde_json::{Map, Value};

use super::{Registry, Subject, keys};
use crate::admission::Lookup;
use crate::dated::Dated;
use crate::error::{Error, Result};
use crate::kinds::{Kind, Kinds};
use crate::object::{self, labels};

/// An object as it is in the store.
#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub(crate) bytes: Bytes,
    pub(crate) revision: Revision,
    pub(crate) lease: i64,
    /// Whether it comes from the watch cache, so that another server may have changed it meanwhile.
    pub(super) is_near: bool,
    /// The object in the version of that kind, where only a converter can tell.
    pub(super) converted: Option<Bytes>,
}

impl Stored {
    /// The object in the version of `kind`.
    pub(crate) fn value(&self, kind: &Kind) -> Result<Value> {
        if let Some(converted) = &self.converted {
            return object::decode(converted, self.revision);
        }
        let mut value = object::decode(&self.bytes, self.revision)?;
        kind.from_storage(&mut value);
        Ok(value)
    }

    /// The same with the object as a converter has rewritten it.
    pub(super) fn with(self, converted: Bytes) -> Self {
        Self { converted: Some(converted), ..self }
    }

    /// The bytes that a client of `kind` reads.
    pub(crate) fn served(&self, kind: &Kind) -> Result<Bytes> {
        if let Some(converted) = &self.converted {
            return Ok(object::with_version(converted, self.revision));
        }
        if !kind.converts() {
            return Ok(object::with_version(&self.bytes, self.revision));
        }
        Ok(object::with_version(&object::encode(&self.value(kind)?)?, self.revision))
    }
}

impl From<KeyValue> for Stored {
    fn from(kv: KeyValue) -> Self {
        let (bytes, revision) = (kv.value, kv.mod_revision);
        Self { bytes, revision, lease: kv.lease, is_near: false, converted: None }
    }
}

impl From<Dated> for Stored {
    fn from(near: Dated) -> Self {
        Self { bytes: near.stored, revision: near.revision, lease: 0, is_near: true, converted: None }
    }
}

impl Registry {
    /// The object, if it exists.
    pub(crate) async fn find(&self, kind: &Kind, namespace: &str, name: &str) -> Result<Option<Stored>> {
        let kv = self.store.get(keys::key(kind, namespace, name)).await?;
        Ok(kv.map(Stored::from))
    }

    /// The object.
    pub(crate) async fn get(&self, subject: &Subject) -> Result<Stored> {
        let found = self.find(&subject.kind, &subject.namespace, &subject.name).await?;
        let stored = found.ok_or_else(|| Error::NotFound(subject.target()))?;
        self.converted(&subject.kind, stored).await
    }

    /// The object as clients read it, if the watch cache has it: the store only says whether that is still how it is. Should it be another by
    /// now, that comes along.
    pub(crate) async fn confirmed(&self, subject: &Subject) -> Result<Option<Dated>> {
        let kind = &subject.kind;
        if !kind.is_stored() || kind.strategy.converter().is_some() {
            return Ok(None);
        }
        let key = keys::key(kind, &subject.namespace, &subject.name);
        let Some(known) = self.cache(kind)?.newest(&key) else { return Ok(None) };
        let later = RangeRequest { min_mod_revision: known.revision + 1, ..RangeRequest::key(key) };
        let mut found = self.store.range(later).await?;
        match found.kvs.pop() {
            Some(other) => Ok((!kind.converts()).then(|| Dated::new(other.value, other.mod_revision))),
            None if found.count == 0 => Err(Error::NotFound(subject.target())),
            // A store that was restored from a backup is behind the cache.
            None => Ok((found.revision >= known.revision).then_some(known)),
        }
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
impl Lookup for Registry {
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
