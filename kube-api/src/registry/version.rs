//! Calls the converter for kinds that need one, such as CRDs with a conversion webhook, when objects are
//! read, written or diffed. No lock is held during the call.

use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::apply::{CrossVersionChanges, FieldChanges, LiveObject, ManagedFieldsScope};
use kube_api_kinds::convert;
use kube_api_kinds::kinds::{Kind, ResourceOrSubresource};
use kube_api_schema::error::Result;
use kube_api_schema::object;
use kube_api_storage::cache::CacheEntry;
use kube_api_storage::stored::StoredObject;
use kube_store::{KeyValue, Revision};
use serde_json::Value;

use super::{Registry, stored_bytes};

impl Registry {
    /// Encodes an object in its storage version, with `managedFields` if they are passed separately.
    pub(super) async fn stored_bytes(
        &self,
        kind: &Kind,
        object: &Value,
        managed_fields: &str,
    ) -> Result<Bytes> {
        let Some(converter) = kind.strategy.converter().filter(|_| !kind.is_storage_version()) else {
            return stored_bytes(kind, object, managed_fields);
        };
        let stored =
            convert::convert_one(&*converter, object.clone(), &kind.storage_api_version(), &*self.reader)
                .await?;
        object::encode_with_managed_fields(&stored, managed_fields)
    }

    /// Returns a written object as a later read would, if that can be determined. The storage version may add
    /// defaults or drop fields.
    pub(super) async fn as_read_back(&self, kind: &Kind, value: Bytes, revision: Revision) -> Option<Bytes> {
        if kind.strategy.reading() == 0 {
            return kind.is_storage_version().then_some(value);
        }
        let stored = StoredObject::from(KeyValue { value, mod_revision: revision, ..KeyValue::default() });
        if kind.strategy.converter().is_some() {
            return Box::pin(self.convert_stored(kind, stored)).await.ok()?.converted;
        }
        let LiveObject { object: mut read, managed_fields, .. } = stored.live(kind).ok()?;
        object::clear_meta(&mut read, "resourceVersion");
        object::encode_with_managed_fields(&read, &managed_fields).ok()
    }

    /// Decodes key-values from the store into list entries. An undecodable object yields `None`, so that it
    /// does not fail the list. The watch cache has already logged it.
    pub(super) async fn decode_list_entries(
        &self,
        kind: &Kind,
        mut kvs: Vec<KeyValue>,
    ) -> Result<Vec<Option<Arc<CacheEntry>>>> {
        if kind.strategy.converter().is_some() {
            let objects = kvs.iter().map(|kv| object::decode(&kv.value, kv.mod_revision));
            let objects =
                convert::convert_stored(kind, objects.collect::<Result<_>>()?, &*self.reader).await?;
            for (kv, object) in kvs.iter_mut().zip(&objects) {
                kv.value = object::encode(object)?;
            }
        }
        // Most objects of a page are unchanged since its revision, so reuse the cache's entries.
        let cache = self.cache(kind).ok().filter(|cache| std::ptr::eq(&**cache.kind(), kind));
        let entry = |kv: KeyValue| match &cache {
            Some(cache) => cache.intern_entry(kv),
            None => CacheEntry::new(kind, kv.key, kv.value, kv.mod_revision).ok().map(Arc::new),
        };
        Ok(kvs.into_iter().map(entry).collect())
    }

    /// Computes the `managedFields` diffs in other API versions that `compared` is missing. Returns whether
    /// there were any, in which case the caller must recompute its result.
    pub(super) async fn resolve_missing_diffs(
        &self,
        kind: &Kind,
        part: ResourceOrSubresource,
        compared: &CrossVersionChanges,
    ) -> Result<bool> {
        let missing = compared.pending();
        for comparison in &missing {
            let version = &comparison.version;
            let (group, short) = version.split_once('/').unwrap_or(("", version));
            let changes = match self.kind(group, short, &kind.plural) {
                Ok(other) => {
                    let both = vec![comparison.old.clone(), comparison.new.clone()];
                    let both = convert::convert_stored(&other, both, &*self.reader).await?;
                    let pair = both.first().zip(both.last());
                    pair.map(|(old, new)| ManagedFieldsScope::new(&other, part).changes(old, new))
                        .unwrap_or_default()
                }
                Err(_) => FieldChanges::default(),
            };
            compared.record(comparison, changes);
        }
        Ok(!missing.is_empty())
    }
}
