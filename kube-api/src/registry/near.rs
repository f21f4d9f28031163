//! Reading what is at hand. The watch cache knows whatever this server has written; only what another server wrote a moment ago may be
//! missing. So whoever begins a write here compares when it is stored, and looks into the store before he refuses it; and what must not
//! miss anything reads the store (`Reader::lookup`, `Reader::all`).

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::Result;
use kube_api_storage::keys;
use kube_api_storage::stored::Stored;
use kube_store::Revision;

use super::{Registry, Subject};

impl Registry {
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

    /// Tells the watch cache of a write before the store does.
    pub(super) fn wrote(&self, kind: &Kind, key: Bytes, revision: Revision, stored: Option<Bytes>) {
        if let Some(cache) = self.plain(kind) {
            cache.wrote(key, revision, stored);
        }
    }
}
