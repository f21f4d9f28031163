//! Objects that are looked up with every write, decoded once for each of their versions.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_storage::stored::Stored;
use kube_store::Revision;
use parking_lot::Mutex;
use serde_json::Value;

/// Objects that are kept; when there are more, all are forgotten and the wanted ones soon known again.
const MAX_OBJECTS: usize = 512;
/// Objects that are larger are decoded each time, in bytes.
const MAX_SIZE: usize = 8 * 1024;

/// The decoded objects by key, each with the revision that it is of: whoever looks one up names the revision, so none is ever out of
/// date.
#[derive(Debug, Default)]
pub(super) struct Known(Mutex<HashMap<Bytes, (Revision, Arc<Value>)>>);

impl Known {
    /// The object of a key at a revision, in the version of `kind`, which is always the same for a key; `read` has its bytes. What cannot be
    /// read is `null`: whoever looks it up is deciding about another object, which must not suffer.
    pub(super) fn value(
        &self,
        kind: &Kind,
        key: Bytes,
        revision: Revision,
        read: impl FnOnce() -> Stored,
    ) -> Arc<Value> {
        if let Some((known, value)) = self.0.lock().get(&key)
            && *known == revision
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
        // Objects that are read by a schema look different when that changes, at the same revision.
        if size <= MAX_SIZE && kind.strategy.reading() == 0 {
            let mut known = self.0.lock();
            if known.len() >= MAX_OBJECTS {
                known.clear();
            }
            known.insert(key, (revision, Arc::clone(&value)));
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

    fn read(known: &Known, kind: &Kind, name: usize, revision: Revision, size: usize) -> Arc<Value> {
        let object = json!({"kind": "ConfigMap", "metadata": {"name": name.to_string()}, "data": {"a": "x".repeat(size)}});
        let value = kube_api_schema::object::encode(&object).unwrap();
        let read = || KeyValue { value, mod_revision: revision, ..KeyValue::default() }.into();
        known.value(kind, name.to_string().into(), revision, read)
    }

    #[test]
    fn an_object_is_decoded_once_in_each_version() {
        let (known, kind) =
            (Known::default(), Arc::clone(Kinds::builtin().find("", "v1", "configmaps").unwrap()));
        let value = |revision, size| read(&known, &kind, 1, revision, size);
        assert!(Arc::ptr_eq(&value(1, 1), &value(1, 1)));
        assert_eq!(value(2, 3)["data"]["a"], "xxx");
        assert!(!Arc::ptr_eq(&value(3, MAX_SIZE), &value(3, MAX_SIZE)), "too large to be kept");
    }

    /// Objects are read by a schema.
    #[derive(Debug)]
    struct Shaped;

    impl kube_api_kinds::kinds::Strategy for Shaped {
        fn reading(&self) -> u64 {
            1
        }
    }

    #[test]
    fn what_a_schema_makes_of_an_object_is_not_kept() {
        let builtin = Arc::clone(Kinds::builtin().find("", "v1", "configmaps").unwrap());
        let kind = Kind { strategy: Arc::new(Shaped), ..Kind::clone(&builtin) };
        let known = Known::default();
        let value = || read(&known, &kind, 1, 1, 1);
        assert!(!Arc::ptr_eq(&value(), &value()));
    }

    #[test]
    fn not_more_than_some_are_kept() {
        let (known, kind) =
            (Known::default(), Arc::clone(Kinds::builtin().find("", "v1", "configmaps").unwrap()));
        for name in 0..3 * MAX_OBJECTS {
            read(&known, &kind, name, 1, 1);
            assert!(known.0.lock().len() <= MAX_OBJECTS);
        }
    }
}
