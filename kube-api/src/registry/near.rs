//! Reading what is at hand. The watch cache knows whatever this server has written; only what another server wrote a moment ago may be
//! missing. So whoever begins a write here compares when it is stored, and looks into the store before he refuses it; and what must not
//! miss anything reads the store ([`Registry::lookup`], [`Registry::all`]).

use std::sync::Arc;

use bytes::Bytes;
use kube_store::Revision;
use serde_json::Value;

use super::{Registry, Stored, Subject, keys};
use crate::cache::Cache;
use crate::dated::Dated;
use crate::error::Result;
use crate::kinds::Kind;
use crate::object::is_deleting;

impl Registry {
    /// The watch cache whose objects are those in the store, byte for byte.
    fn plain(&self, kind: &Kind) -> Option<Cache> {
        let is_plain = !kind.converts() && kind.strategy.converter().is_none();
        self.catalog().cache(kind).filter(|_| is_plain && !kind.strategy.lifecycle().expires).cloned()
    }

    /// What a write begins with: the object as the cache has it, or `None` where only the store can tell.
    pub(super) fn near(&self, subject: &Subject, is_dry: bool) -> Option<Stored> {
        let key = keys::key(&subject.kind, &subject.namespace, &subject.name);
        self.plain(&subject.kind).filter(|_| !is_dry)?.near(&key).map(Stored::from)
    }

    /// Whether an object from the cache is another one in the store, so that what was decided by it has to be decided again.
    pub(super) async fn is_outdated(&self, subject: &Subject, stored: &Stored) -> Result<bool> {
        if !stored.is_near {
            return Ok(false);
        }
        let live = self.find(&subject.kind, &subject.namespace, &subject.name).await?;
        Ok(live.is_none_or(|live| live.revision != stored.revision))
    }

    /// The same, decoded; read from the store where the cache does not have it.
    pub(crate) async fn nearby(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Value>>> {
        let Some(kind) = self.catalog().resource(group, plural) else { return Ok(None) };
        let key = keys::key(&kind, namespace, name);
        let near = self.plain(&kind).and_then(|cache| cache.near(&key));
        let known = near.map(|near| self.known.value(&kind, key, near.revision, || near.into()));
        // One that is being deleted may be gone by now, and another one have its name.
        match known.filter(|object| !is_deleting(object)) {
            Some(known) => Ok(Some(known)),
            None => self.lookup(group, plural, namespace, name).await,
        }
    }

    /// All objects in a namespace, or everywhere; `None`: only the store can tell.
    pub(super) fn all_near(&self, kind: &Kind, namespace: &str) -> Option<Vec<Arc<Value>>> {
        let found = self.plain(kind)?.all_near(&keys::prefix(kind, namespace))?;
        let value = |(key, near): (Bytes, Dated)| self.known.value(kind, key, near.revision, || near.into());
        Some(found.into_iter().map(value).collect())
    }

    /// Tells the watch cache of a write before the store does.
    pub(super) fn wrote(&self, kind: &Kind, key: Bytes, revision: Revision, stored: Option<Bytes>) {
        if let Some(cache) = self.plain(kind) {
            cache.wrote(key, revision, stored);
        }
    }
}
