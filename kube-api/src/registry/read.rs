//! Reading one object.

use kube_api_kinds::kinds::Kind;
use kube_api_schema::dated::Dated;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::keys;
use kube_api_storage::stored::Stored;
use kube_store::{RangeRequest, StoreExt};

use super::{Registry, Subject};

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
}
