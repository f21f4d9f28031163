//! Objects in versions that only a converter knows: wherever an object is read, written or compared, it is asked here, and nobody holds a
//! lock.

use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::apply::{Changes, Compared, Live, Scope};
use kube_api_kinds::convert;
use kube_api_kinds::kinds::{Kind, Part};
use kube_api_schema::error::Result;
use kube_api_schema::object;
use kube_api_storage::cache::Entry;
use kube_api_storage::stored::Stored;
use kube_store::{KeyValue, Revision};
use serde_json::Value;

use super::{Registry, stored_bytes};

impl Registry {
    /// An object as it is stored, with the text of its `managedFields` if they are apart.
    pub(super) async fn stored_bytes(&self, kind: &Kind, object: &Value, owners: &str) -> Result<Bytes> {
        let Some(converter) = kind.strategy.converter().filter(|_| !kind.is_stored()) else {
            return stored_bytes(kind, object, owners);
        };
        let stored = convert::one(&*converter, object.clone(), &kind.stored_version(), &*self.reader).await?;
        object::encode_owned(&stored, owners)
    }

    /// A written object as the next reader sees it, if somebody can tell: the version that it is stored in may have defaults of its own, or
    /// lose something.
    pub(super) async fn reread(&self, kind: &Kind, value: Bytes, revision: Revision) -> Option<Bytes> {
        if kind.strategy.reading() == 0 {
            return kind.is_stored().then_some(value);
        }
        let stored = Stored::from(KeyValue { value, mod_revision: revision, ..KeyValue::default() });
        if kind.strategy.converter().is_some() {
            return Box::pin(self.converted(kind, stored)).await.ok()?.converted;
        }
        let Live { object: mut read, owners, .. } = stored.live(kind).ok()?;
        object::clear_meta(&mut read, "resourceVersion");
        object::encode_owned(&read, &owners).ok()
    }

    /// What was read from the store as entries of a list. There is none for what cannot be read at all: it keeps nobody from the
    /// others, and the watch cache has named it.
    pub(super) async fn entries(
        &self,
        kind: &Kind,
        mut kvs: Vec<KeyValue>,
    ) -> Result<Vec<Option<Arc<Entry>>>> {
        if kind.strategy.converter().is_some() {
            let objects = kvs.iter().map(|kv| object::decode(&kv.value, kv.mod_revision));
            let objects = convert::read(kind, objects.collect::<Result<_>>()?, &*self.reader).await?;
            for (kv, object) in kvs.iter_mut().zip(&objects) {
                kv.value = object::encode(object)?;
            }
        }
        // Most objects of a page have not changed since its revision.
        let cache = self.cache(kind).ok().filter(|cache| std::ptr::eq(&**cache.kind(), kind));
        let entry = |kv: KeyValue| match &cache {
            Some(cache) => cache.read(kv),
            None => Entry::new(kind, kv.key, kv.value, kv.mod_revision).ok().map(Arc::new),
        };
        Ok(kvs.into_iter().map(entry).collect())
    }

    /// Makes the comparisons that a decision was missing; whether there were any, so that it has to be made again.
    pub(super) async fn compare(&self, kind: &Kind, part: Part, compared: &Compared) -> Result<bool> {
        let missing = compared.missing();
        for comparison in &missing {
            let version = &comparison.version;
            let (group, short) = version.split_once('/').unwrap_or(("", version));
            let changes = match self.kind(group, short, &kind.plural) {
                Ok(other) => {
                    let both = vec![comparison.old.clone(), comparison.new.clone()];
                    let both = convert::read(&other, both, &*self.reader).await?;
                    let pair = both.first().zip(both.last());
                    pair.map(|(old, new)| Scope::new(&other, part).changes(old, new)).unwrap_or_default()
                }
                Err(_) => Changes::default(),
            };
            compared.add(comparison, changes);
        }
        Ok(!missing.is_empty())
    }
}
