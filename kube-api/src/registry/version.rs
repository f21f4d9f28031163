//! Calls the converter for kinds that need one, such as CRDs with a conversion webhook, when objects are
//! read or written. No lock is held during the call.

use std::sync::Arc;

use bytes::Bytes;
use kube_api_http::request::{ListOptions, ResourceVersionMatch};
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

/// The lowest revision of a watch cache that has listed its objects.
const FIRST_REVISION: Revision = 1;

impl Registry {
    /// Encodes an object in its storage version, with `managedFields` if they are passed separately.
    pub(super) async fn stored_bytes(
        &self,
        kind: &Kind,
        object: &Value,
        managed_fields: &str,
    ) -> Result<Bytes> {
        if !kind.is_storage_version()
            && let Some(converter) = kind.converter()
        {
            let storage_version = kind.storage_api_version();
            let mut stored =
                converter.convert_verbatim(object.clone(), &storage_version, &*self.reader).await?;
            if kind.rules.crd_versions().is_some() {
                kind.rules.write_stored(&mut stored);
            }
            return object::encode_with_managed_fields(&stored, managed_fields);
        }
        stored_bytes(kind, object, managed_fields)
    }

    /// Returns a written object as a later read would, since the storage version may add defaults or drop fields.
    ///
    /// Returns `None` if that cannot be determined. The write does not fail for it: the caller responds with the
    /// admitted object instead.
    pub(super) async fn as_read_back(
        &self,
        kind: &Kind,
        value: Bytes,
        revision: Option<Revision>,
    ) -> Option<Bytes> {
        let is_served_as_stored = kind.rules.reading() == 0;
        if is_served_as_stored {
            return if kind.is_storage_version() { Some(value) } else { None };
        }

        let mod_revision = revision.unwrap_or(super::ABSENT_REVISION);
        let stored = StoredObject::from(KeyValue { value, mod_revision, ..KeyValue::default() });
        let read_back = if kind.converter().is_some() {
            Box::pin(self.convert_stored(kind, stored)).await.map(|stored| stored.converted)
        } else {
            encode_as_served(kind, &stored).map(Some)
        };

        match read_back {
            Ok(bytes) => bytes,
            Err(error) => {
                tracing::debug!(
                    resource = %kind.plural,
                    %error,
                    "failed to read a written object back, so the response has the admitted object"
                );
                None
            }
        }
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
        let storage_cache = self.cache(kind)?;
        storage_cache.wait_ready().await?;

        let required = match options.version {
            ResourceVersionMatch::Any => FIRST_REVISION,
            ResourceVersionMatch::Latest => self.store.revision().await?,
            ResourceVersionMatch::NotOlderThan(revision) => revision,
            ResourceVersionMatch::Exact(revision) => return Ok(Some(revision)),
        };
        storage_cache.wait_for(required).await?;

        // An empty namespace has nothing to convert, so its list need not wait for the converted cache.
        let has_objects = storage_cache.may_contain_prefix(&keys::prefix(kind, &subject.namespace));
        if has_objects && self.versioned_cache(kind)?.wait_for(required).await.is_ok() {
            return Ok(None);
        }

        let latest = match options.version {
            ResourceVersionMatch::Latest => required,
            _ => self.store.revision().await?,
        };
        Ok(Some(latest))
    }

    /// Decodes key-values from the store into list entries. An undecodable object yields `None`, so that it
    /// does not fail the list. The watch cache has already logged it.
    pub(super) async fn decode_list_entries(
        &self,
        kind: &Kind,
        mut kvs: Vec<KeyValue>,
    ) -> Result<Vec<Option<Arc<CacheEntry>>>> {
        if kind.converter().is_some() {
            let objects =
                kvs.iter().map(|kv| object::decode(&kv.value, kv.mod_revision)).collect::<Result<_>>()?;
            let converted = convert::convert_stored(kind, objects, &*self.reader).await?;
            for (kv, object) in kvs.iter_mut().zip(&converted) {
                kv.value = object::encode(object)?;
            }
        }

        // Most objects of a page are unchanged since its revision, so reuse the cache's entries.
        if let Ok(cache) = self.cache(kind)
            && std::ptr::eq(&**cache.kind(), kind)
        {
            return Ok(kvs.into_iter().map(|kv| cache.intern_entry(kv)).collect());
        }

        let entries = kvs.into_iter().map(|kv| CacheEntry::new(kind, kv.key, kv.value, kv.mod_revision));
        Ok(entries.map(|entry| entry.ok().map(Arc::new)).collect())
    }
}

/// Encodes a stored object as clients see it, except for the resourceVersion, which `WriteResult` adds.
fn encode_as_served(kind: &Kind, stored: &StoredObject) -> Result<Bytes> {
    let mut live = stored.live(kind)?;
    object::clear_meta(&mut live.object, "resourceVersion");
    object::encode_with_managed_fields(&live.object, &live.managed_fields)
}
