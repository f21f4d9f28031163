//! Calls the converter for kinds that need one, such as CRDs with a conversion webhook, when objects are
//! read or written. No lock is held during the call.

use std::sync::Arc;

use bytes::Bytes;
use kube_api_http::request::{ListOptions, ResourceVersionMatch};
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::convert;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::Result;
use kube_api_schema::object;
use kube_api_storage::cache::CacheEntry;
use kube_api_storage::keys;
use kube_api_storage::stored::StoredObject;
use kube_store::{KeyValue, Revision, StoreExt};
use serde_json::Value;

use super::{Registry, ResourceRequestContext, stored_bytes};

impl Registry {
    /// Encodes an object in its storage version, with `managedFields` if they are passed separately.
    pub(super) async fn stored_bytes(
        &self,
        kind: &Kind,
        object: &Value,
        managed_fields: &str,
    ) -> Result<Bytes> {
        let Some(converter) = kind.converter().filter(|_| !kind.is_storage_version()) else {
            return stored_bytes(kind, object, managed_fields);
        };
        let mut stored =
            converter.convert_verbatim(object.clone(), &kind.storage_api_version(), &*self.reader).await?;
        if kind.rules.crd_versions().is_some() {
            kind.rules.write_stored(&mut stored);
        }
        object::encode_with_managed_fields(&stored, managed_fields)
    }

    /// Returns a written object as a later read would, if that can be determined. The storage version may add
    /// defaults or drop fields.
    pub(super) async fn as_read_back(&self, kind: &Kind, value: Bytes, revision: Revision) -> Option<Bytes> {
        if kind.rules.reading() == 0 {
            return kind.is_storage_version().then_some(value);
        }
        let stored = StoredObject::from(KeyValue { value, mod_revision: revision, ..KeyValue::default() });
        if kind.converter().is_some() {
            return Box::pin(self.convert_stored(kind, stored)).await.ok()?.converted;
        }
        let LiveObject { object: mut read, managed_fields, .. } = stored.live(kind).ok()?;
        object::clear_meta(&mut read, "resourceVersion");
        object::encode_with_managed_fields(&read, &managed_fields).ok()
    }

    /// Returns the revision at which to list a namespace from the store, if it should not wait for the
    /// converted watch cache. That cache fails while any object in any namespace cannot be converted.
    /// `None` means that the cache is as fresh as `options` require.
    pub(super) async fn converted_cache_bypass(
        &self,
        subject: &ResourceRequestContext,
        options: &ListOptions,
    ) -> Result<Option<Revision>> {
        let kind = &subject.kind;
        let stored = self.cache(kind)?;
        stored.wait_ready().await?;
        let required = match options.version {
            ResourceVersionMatch::Any => 1,
            ResourceVersionMatch::Latest => self.store.revision().await?,
            ResourceVersionMatch::NotOlderThan(revision) => revision,
            ResourceVersionMatch::Exact(revision) => return Ok(Some(revision)),
        };
        stored.wait_for(required).await?;

        let is_empty = !stored.may_contain_prefix(&keys::prefix(kind, &subject.namespace));
        if is_empty || self.versioned_cache(kind)?.wait_for(required).await.is_err() {
            let is_latest = matches!(options.version, ResourceVersionMatch::Latest);
            return Ok(Some(if is_latest { required } else { self.store.revision().await? }));
        }
        Ok(None)
    }

    /// Decodes key-values from the store into list entries. An undecodable object yields `None`, so that it
    /// does not fail the list. The watch cache has already logged it.
    pub(super) async fn decode_list_entries(
        &self,
        kind: &Kind,
        mut kvs: Vec<KeyValue>,
    ) -> Result<Vec<Option<Arc<CacheEntry>>>> {
        if kind.converter().is_some() {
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
}
