//! A cache of the decoded objects that are looked up during every write, so that each revision is decoded
//! only once.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_storage::stored::StoredObject;
use kube_store::Revision;
use parking_lot::Mutex;
use serde_json::Value;

/// The cache's capacity. A full cache is cleared, and frequently used objects soon refill it.
const MAX_OBJECTS: usize = 512;
/// The maximum size of a cached object, in bytes. Larger objects are decoded on every lookup.
const MAX_OBJECT_BYTES: usize = 8 * 1024;

/// Decoded objects by storage key, each with its revision. Every lookup specifies the revision, so a stale
/// entry is never returned.
#[derive(Debug, Default)]
pub(super) struct DecodeCache(Mutex<HashMap<Bytes, (Revision, Arc<Value>)>>);

impl DecodeCache {
    /// Returns the object at `key` and `revision` in the version of `kind`, which must be the same for every
    /// lookup of a key. On a cache miss, `read` supplies the stored bytes. An undecodable object becomes
    /// `null`, so that it does not fail a request for another object.
    pub(super) fn get_or_decode(
        &self,
        kind: &Kind,
        key: Bytes,
        revision: Revision,
        read: impl FnOnce() -> StoredObject,
    ) -> Arc<Value> {
        if let Some((cached, value)) = self.0.lock().get(&key)
            && *cached == revision
        {
            return Arc::clone(value);
        }
        let read = read();
        let size = read.bytes.len();
        let value = read.value(kind).unwrap_or_else(|error| {
            tracing::error!(?key, %error, "failed to decode stored object, treating it as empty");
            Value::Null
        });
        let value = Arc::new(value);
        // Do not cache objects decoded with a CRD schema: the result changes with the schema, even at the
        // same revision.
        let is_served_as_stored = kind.rules.reading() == 0;
        if size <= MAX_OBJECT_BYTES && is_served_as_stored {
            let mut cached = self.0.lock();
            if cached.len() >= MAX_OBJECTS {
                cached.clear();
            }
            cached.insert(key, (revision, Arc::clone(&value)));
        }
        value
    }
}

#[cfg(test)]
mod tests {
    use kube_store::KeyValue;
    use serde_json::json;

    use super::*;
    use kube_api_kinds::kinds::Kinds;

    fn read(cache: &DecodeCache, kind: &Kind, name: usize, revision: Revision, size: usize) -> Arc<Value> {
        let object = json!({"kind": "ConfigMap", "metadata": {"name": name.to_string()}, "data": {"a": "x".repeat(size)}});
        let value = kube_api_schema::object::encode(&object).unwrap();
        let read = || KeyValue { value, mod_revision: revision, ..KeyValue::default() }.into();
        cache.get_or_decode(kind, name.to_string().into(), revision, read)
    }

    #[test]
    fn decode_cache_decodes_each_revision_once() {
        let cache = DecodeCache::default();
        let kind = Arc::clone(Kinds::builtin().find("", "v1", "configmaps").unwrap());
        let value = |revision, size| read(&cache, &kind, 1, revision, size);
        assert!(Arc::ptr_eq(&value(1, 1), &value(1, 1)));
        assert_eq!(value(2, 3)["data"]["a"], "xxx");
        assert!(
            !Arc::ptr_eq(&value(3, MAX_OBJECT_BYTES), &value(3, MAX_OBJECT_BYTES)),
            "too large to be kept"
        );
    }

    /// Rules whose decoding depends on a schema, as for custom resources.
    #[derive(Debug)]
    struct SchemaDependentRules;

    impl kube_api_kinds::kinds::KindRules for SchemaDependentRules {
        fn reading(&self) -> u64 {
            1
        }
    }

    #[test]
    fn decode_cache_skips_schema_dependent_objects() {
        let builtin = Arc::clone(Kinds::builtin().find("", "v1", "configmaps").unwrap());
        let kind = Kind { rules: Arc::new(SchemaDependentRules), ..Kind::clone(&builtin) };
        let cache = DecodeCache::default();
        let value = || read(&cache, &kind, 1, 1, 1);
        assert!(!Arc::ptr_eq(&value(), &value()));
    }

    #[test]
    fn decode_cache_size_is_bounded() {
        let cache = DecodeCache::default();
        let kind = Arc::clone(Kinds::builtin().find("", "v1", "configmaps").unwrap());
        for name in 0..3 * MAX_OBJECTS {
            read(&cache, &kind, name, 1, 1);
            assert!(cache.0.lock().len() <= MAX_OBJECTS);
        }
    }
}
