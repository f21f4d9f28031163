//! An object as it was read from the store or the watch cache.

use bytes::Bytes;
use kube_api_kinds::apply::Live;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::dated::Dated;
use kube_api_schema::error::Result;
use kube_api_schema::object;
use kube_store::{KeyValue, Revision};
use serde_json::Value;

/// An object as it is in the store.
#[derive(Debug, Clone)]
pub struct Stored {
    pub bytes: Bytes,
    pub revision: Revision,
    pub lease: i64,
    /// Whether it comes from the watch cache, so that another server may have changed it meanwhile.
    pub is_near: bool,
    /// The object in the version of that kind, where only a converter can tell.
    pub converted: Option<Bytes>,
}

impl Stored {
    /// The object in the version of `kind`, parted from who owns its fields.
    pub fn live(&self, kind: &Kind) -> Result<Live> {
        if let Some(converted) = &self.converted {
            return Live::read(converted, self.revision);
        }
        let mut live = Live::read(&self.bytes, self.revision)?;
        kind.from_storage(&mut live.object);
        Ok(live)
    }

    /// The object in the version of `kind`.
    pub fn value(&self, kind: &Kind) -> Result<Value> {
        if let Some(converted) = &self.converted {
            return object::decode(converted, self.revision);
        }
        let mut value = object::decode(&self.bytes, self.revision)?;
        kind.from_storage(&mut value);
        Ok(value)
    }

    /// Replaces the object with its converted form.
    pub fn with(self, converted: Bytes) -> Self {
        Self { converted: Some(converted), ..self }
    }

    /// The bytes that a client of `kind` reads.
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
