//! An object as it was read from the store or the watch cache.
#![expect(missing_docs, reason = "internal")]

use bytes::Bytes;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::Result;
use kube_api_schema::object;
use kube_api_schema::versioned_object::VersionedObject;
use kube_store::{KeyValue, Revision};
use serde_json::Value;

/// A serialized object in its storage version, with its revision and lease.
#[derive(Debug, Clone)]
pub struct StoredObject {
    pub bytes: Bytes,
    pub revision: Revision,
    pub lease: i64,
    /// Whether the object came from the watch cache, and so may be stale after a write by another API server.
    pub is_cached: bool,
    /// The object in the requested API version, if a converter such as a conversion webhook produced that version.
    pub converted: Option<Bytes>,
}

impl StoredObject {
    /// Returns the object in the version of `kind`, with its `managedFields` split off.
    pub fn live(&self, kind: &Kind) -> Result<LiveObject> {
        if let Some(converted) = &self.converted {
            return LiveObject::read(converted, self.revision);
        }
        let mut live = LiveObject::read(&self.bytes, self.revision)?;
        kind.from_storage(&mut live.object);
        Ok(live)
    }

    /// Decodes the object in the version of `kind`.
    pub fn value(&self, kind: &Kind) -> Result<Value> {
        if let Some(converted) = &self.converted {
            return object::decode(converted, self.revision);
        }
        let mut value = object::decode(&self.bytes, self.revision)?;
        kind.from_storage(&mut value);
        Ok(value)
    }

    /// Sets the object as converted to the requested API version, which is then returned instead of the
    /// stored bytes.
    pub fn with(self, converted: Bytes) -> Self {
        Self { converted: Some(converted), ..self }
    }

    /// Returns the serialized object as served to a client of `kind`.
    pub fn served(&self, kind: &Kind) -> Result<Bytes> {
        if let Some(converted) = &self.converted {
            return Ok(object::with_version(converted, self.revision));
        }
        if !kind.converts() {
            return Ok(object::with_version(&self.bytes, self.revision));
        }
        Ok(object::with_version(&object::encode(&self.value(kind)?)?, self.revision))
    }
}

impl From<KeyValue> for StoredObject {
    fn from(kv: KeyValue) -> Self {
        let bytes = kv.value;
        let revision = kv.mod_revision;
        Self { bytes, revision, lease: kv.lease, is_cached: false, converted: None }
    }
}

impl From<VersionedObject> for StoredObject {
    fn from(cached: VersionedObject) -> Self {
        Self { bytes: cached.stored, revision: cached.revision, lease: 0, is_cached: true, converted: None }
    }
}
