//! An object in the watch cache.
#![expect(missing_docs, reason = "internal")]

use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::chunked::ChunkedListItem;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object;
use kube_api_schema::versioned_object::VersionedObject;
use kube_store::Revision;
use kube_store::internal::{CompressedValue, ValueCompressor};
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::decoded_sizes::decoded_size;
use super::protobuf_cache::ProtobufCache;
use super::selectable::SelectableAttributes;

/// The estimated bytes of an entry beside its JSON.
const ENTRY_OVERHEAD: usize = 300;

/// One revision of one cached object, with its selectable labels and fields.
#[derive(Debug)]
pub struct CacheEntry {
    pub key: Bytes,
    data: CachedObjectData,
    index: SelectableAttributes,
    /// This object in other API versions, converted on demand.
    other_versions: Mutex<Vec<(String, Arc<Self>)>>,
    pub(crate) protobuf: ProtobufCache,
    /// The object's [`VersionedObject::type_meta_length`], so that a list knows its size without decompressing.
    pub type_meta_length: u16,
    /// The object's part of its namespace's limit, in bytes.
    pub(super) decoded_size: u32,
}

#[derive(Debug)]
enum CachedObjectData {
    Uncompressed(VersionedObject),
    /// `length` is that of the object as served to clients.
    Packed {
        packed: CompressedValue,
        revision: Revision,
        length: usize,
    },
}

impl CacheEntry {
    pub fn new(kind: &Kind, key: Bytes, mut stored: Bytes, revision: Revision) -> Result<Self> {
        // A kind with a converter has one cache per API version, so its cached objects are already in the
        // requested version.
        if kind.converts() && kind.converter().is_none() {
            stored = convert_from_storage(kind, &stored, revision)?;
        }
        let index = SelectableAttributes::from_stored(kind, &stored)
            .map_err(|error| Error::internal(format!("stored object: {error}")))?;
        let decoded_size = decoded_size(kind, &stored);
        Ok(Self { decoded_size, ..Self::from_object(key, VersionedObject::new(stored, revision), index) })
    }

    fn from_object(key: Bytes, object: VersionedObject, index: SelectableAttributes) -> Self {
        let type_meta_length = object.type_meta_length();
        Self { type_meta_length, ..Self::from_data(key, CachedObjectData::Uncompressed(object), index) }
    }

    fn from_data(key: Bytes, data: CachedObjectData, index: SelectableAttributes) -> Self {
        Self {
            key,
            data,
            index,
            other_versions: Mutex::default(),
            protobuf: ProtobufCache::default(),
            type_meta_length: 0,
            decoded_size: 0,
        }
    }

    /// Returns a compressed copy of the cache entry, or `None` if the object is not similar enough to others
    /// to compress well.
    pub(super) fn packed(&self, packer: &mut ValueCompressor) -> Option<Self> {
        let CachedObjectData::Uncompressed(object) = &self.data else { return None };
        let packed = packer.pack(&self.key, &object.stored)?;
        let data = CachedObjectData::Packed { packed, revision: object.revision, length: object.length() };
        Some(Self {
            protobuf: self.protobuf.clone(),
            type_meta_length: self.type_meta_length,
            decoded_size: self.decoded_size,
            ..Self::from_data(self.key.clone(), data, self.index.clone())
        })
    }

    /// Returns the object. A compressed entry is decompressed on every call.
    pub fn object(&self) -> VersionedObject {
        match &self.data {
            CachedObjectData::Uncompressed(object) => object.clone(),
            CachedObjectData::Packed { packed, revision, .. } => {
                VersionedObject::new(packed.unpack(), *revision)
            }
        }
    }

    /// Returns the entry in the API version of `kind`, which may differ from the storage version. Each
    /// conversion is done once and cached.
    pub fn in_version_of(self: &Arc<Self>, kind: &Kind) -> Result<Arc<Self>> {
        if kind.is_cached() {
            return Ok(Arc::clone(self));
        }
        let version = kind.api_version();
        let mut other_versions = self.other_versions.lock();
        if let Some((_, known)) = other_versions.iter().find(|(known, _)| *known == version) {
            return Ok(Arc::clone(known));
        }
        let object = VersionedObject::new(
            convert_from_storage(kind, &self.object().stored, self.revision())?,
            self.revision(),
        );
        let other = Arc::new(Self::from_object(self.key.clone(), object, self.index.clone()));
        other_versions.push((version, Arc::clone(&other)));
        Ok(other)
    }

    /// Returns a copy of the entry with a later revision, for reporting its deletion.
    pub(super) fn with_revision(&self, revision: Revision) -> Self {
        Self::from_object(
            self.key.clone(),
            VersionedObject::new(self.object().stored, revision),
            self.index.clone(),
        )
    }

    pub fn revision(&self) -> Revision {
        match &self.data {
            CachedObjectData::Uncompressed(VersionedObject { revision, .. })
            | CachedObjectData::Packed { revision, .. } => *revision,
        }
    }

    /// Returns a copy of the object's JSON as served to clients.
    pub fn bytes(&self) -> Bytes {
        self.object().bytes()
    }

    /// Returns the length of the object's JSON as served to clients, in bytes.
    pub fn length(&self) -> usize {
        match &self.data {
            CachedObjectData::Uncompressed(object) => object.length(),
            CachedObjectData::Packed { length, .. } => *length,
        }
    }

    /// Returns the object's labels without decoding the object.
    pub fn labels(&self) -> Map<String, Value> {
        self.index.labels().map(|(key, value)| (key.to_owned(), value.into())).collect()
    }

    /// Returns the value of a label.
    pub(super) fn label(&self, key: &str) -> Option<&str> {
        self.index.labels().find(|(known, _)| *known == key).map(|(_, value)| value)
    }

    /// Returns the value of a field for field selectors.
    pub(super) fn field(&self, kind: &Kind, name: &str) -> &str {
        self.index.field(kind, name)
    }

    /// Estimates the memory usage of the uncompressed entry, in bytes.
    pub fn size(&self) -> usize {
        self.length() + ENTRY_OVERHEAD
    }
}

fn convert_from_storage(kind: &Kind, stored: &[u8], revision: Revision) -> Result<Bytes> {
    let mut value = object::decode(stored, revision)?;
    kind.from_storage(&mut value);
    object::encode(&value)
}
