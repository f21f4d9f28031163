//! Compaction that many clients agree on.

use std::time::Duration;

use crate::{
    Compare, CompareOp, CompareTarget, Error, EtcdStore, Op, OpResult, PutRequest, RangeRequest, Result,
    Revision, Store, TxnRequest,
};

/// The key by which the API servers of a cluster agree, stock ones among them: its version counts the turns, its value is the revision
/// compacted last.
const KEY: &str = "compact_rev_key";

/// What one client knows of the others.
#[derive(Debug, Default)]
struct Turns {
    taken: i64,
    /// The store's revision at the last turn, 0 before the first.
    revision: Revision,
}

impl Turns {
    /// Takes the turn if nobody else did since the last time, and compacts what was overwritten before that; answers up to where.
    async fn take(&mut self, store: &impl Store) -> Result<Option<Revision>> {
        let turn = TxnRequest::of([Op::Put(PutRequest::new(KEY, self.revision.to_string()))])
            .when(Compare::key(KEY, CompareTarget::Version(self.taken), CompareOp::Equal))
            .or_else(RangeRequest::key(KEY));
        let response = match store.txn(turn).await {
            // A full store rejects the write to the compaction key, and needs the compaction most.
            Err(Error::NoSpace { .. }) => {
                let before = std::mem::replace(&mut self.revision, store.head().await?);
                return compact(store, before).await;
            }
            response => response?,
        };
        let before = std::mem::replace(&mut self.revision, response.revision);
        if !response.succeeded {
            if let Some(OpResult::Range(found)) = response.results.first() {
                self.taken = found.kvs.first().map_or(0, |kv| kv.version);
            }
            return Ok(None);
        }
        self.taken += 1;
        compact(store, before).await
    }
}

async fn compact(store: &impl Store, revision: Revision) -> Result<Option<Revision>> {
    if revision == 0 {
        return Ok(None);
    }
    match store.compact(revision).await {
        // By hand, perhaps.
        Ok(()) | Err(Error::Compacted { .. }) => Ok(Some(revision)),
        Err(error) => Err(error),
    }
}

impl EtcdStore {
    /// Every `interval`, compacts etcd up to the revision of the previous round, so that the cluster does not fill up;
    /// runs until it is dropped. If several clients do this, only one compacts, and another takes over when it is gone:
    /// they coordinate through a key, as upstream kube-apiservers do, and with them.
    pub async fn compact_every(&self, interval: Duration) {
        let mut turns = Turns::default();
        loop {
            tokio::time::sleep(interval).await;
            match turns.take(self).await {
                Ok(Some(revision)) => tracing::debug!(revision, "compacted etcd"),
                Ok(None) => {}
                Err(error) => tracing::warn!(%error, "etcd compaction failed"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemoryStore, StoreExt};

    #[tokio::test]
    async fn store_at_its_quota_is_compacted() {
        let config = crate::Config { quota_bytes: 4000, ..crate::Config::default() };
        let (store, mut turns) = (MemoryStore::with_config(config).unwrap(), Turns::default());
        for _ in 0..20 {
            let _ = store.put("a", "").await;
        }
        assert!(store.put("a", "").await.is_err());
        assert_eq!(turns.take(&store).await.unwrap(), None);
        assert!(turns.take(&store).await.unwrap().is_some());
        store.put("a", "").await.unwrap();
    }

    #[tokio::test]
    async fn one_of_two_compacts_and_the_other_takes_over() {
        let store = MemoryStore::new();
        let (mut first, mut second) = (Turns::default(), Turns::default());
        let put = async || store.put("a", "").await.unwrap();
        put().await;
        assert_eq!(first.take(&store).await.unwrap(), None, "it does not know how old anything is");
        assert_eq!(second.take(&store).await.unwrap(), None);
        let seen = store.revision().await.unwrap();
        put().await;
        assert_eq!(first.take(&store).await.unwrap(), Some(seen));
        assert_eq!(second.take(&store).await.unwrap(), None, "the first was faster");
        let seen = store.revision().await.unwrap();
        put().await;
        assert_eq!(second.take(&store).await.unwrap(), Some(seen), "the first is gone");
        let old = store.range(RangeRequest::key("a").at_revision(seen - 1)).await;
        assert!(matches!(old, Err(Error::Compacted { .. })), "{old:?}");
        assert_eq!(store.get(KEY).await.unwrap().unwrap().value, seen.to_string());
    }
}
