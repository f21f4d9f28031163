//! Periodic etcd compaction, coordinated among several clients.

use std::time::Duration;

use crate::{
    Compare, CompareOp, CompareTarget, Error, EtcdStore, Op, OpResult, PutRequest, RangeRequest, Result,
    Revision, Store, TxnRequest,
};

/// The key through which API servers, including upstream ones, coordinate compaction. Its version counts the
/// rounds, and its value is the last compacted revision.
const COMPACT_REV_KEY: &str = "compact_rev_key";

/// One client's state for periodic compaction: the version of `compact_rev_key` and the revision at the
/// previous interval.
#[derive(Debug, Default)]
struct EtcdCompactor {
    key_version: i64,
    /// The store's revision at the previous compaction interval, or 0 before the first.
    revision: Revision,
}

impl EtcdCompactor {
    /// Updates `compact_rev_key` unless another client has done so since the previous call, and then compacts
    /// up to the revision seen at that call. Returns the compacted revision.
    async fn run_round(&mut self, store: &impl Store) -> Result<Option<Revision>> {
        let claim = TxnRequest::of([Op::Put(PutRequest::new(COMPACT_REV_KEY, self.revision.to_string()))])
            .when(Compare::key(COMPACT_REV_KEY, CompareTarget::Version(self.key_version), CompareOp::Equal))
            .or_else(RangeRequest::key(COMPACT_REV_KEY));
        let response = match store.txn(claim).await {
            // Under a NOSPACE alarm the compaction key cannot be written, so compact without it.
            Err(Error::NoSpace { .. }) => {
                let before = std::mem::replace(&mut self.revision, store.head().await?);
                return compact(store, before).await;
            }
            response => response?,
        };
        let before = std::mem::replace(&mut self.revision, response.revision);
        if !response.succeeded {
            if let Some(OpResult::Range(found)) = response.results.first() {
                self.key_version = found.kvs.first().map_or(0, |kv| kv.version);
            }
            return Ok(None);
        }
        self.key_version += 1;
        compact(store, before).await
    }
}

async fn compact(store: &impl Store, revision: Revision) -> Result<Option<Revision>> {
    if revision == 0 {
        return Ok(None);
    }
    match store.compact(revision).await {
        // The revision may already have been compacted, for example manually.
        Ok(()) | Err(Error::Compacted { .. }) => Ok(Some(revision)),
        Err(error) => Err(error),
    }
}

impl EtcdStore {
    /// Every `interval`, compacts etcd up to the revision seen one interval earlier, so that the cluster does
    /// not fill up; runs until it is dropped. If several clients do this, only one compacts, and another
    /// takes over when it is gone. They coordinate with each other, and with upstream kube-apiservers,
    /// through the key `compact_rev_key`.
    pub async fn compact_every(&self, interval: Duration) {
        let mut compactor = EtcdCompactor::default();
        loop {
            tokio::time::sleep(interval).await;
            match compactor.run_round(self).await {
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
    async fn compactor_compacts_store_at_quota() {
        let config = crate::Config { quota_bytes: 4000, quota_reserve_bytes: 0, ..crate::Config::default() };
        let store = MemoryStore::with_config(config).unwrap();
        let mut compactor = EtcdCompactor::default();
        for _ in 0..20 {
            let _ = store.put("a", "").await;
        }
        assert!(store.put("a", "").await.is_err());
        assert_eq!(compactor.run_round(&store).await.unwrap(), None);
        assert!(compactor.run_round(&store).await.unwrap().is_some());
        store.put("a", "").await.unwrap();
    }

    #[tokio::test]
    async fn only_one_compactor_runs_and_another_takes_over() {
        let store = MemoryStore::new();
        let mut first = EtcdCompactor::default();
        let mut second = EtcdCompactor::default();
        let put = async || store.put("a", "").await.unwrap();
        put().await;
        assert_eq!(first.run_round(&store).await.unwrap(), None, "it does not know how old anything is");
        assert_eq!(second.run_round(&store).await.unwrap(), None);
        let seen = store.revision().await.unwrap();
        put().await;
        assert_eq!(first.run_round(&store).await.unwrap(), Some(seen));
        assert_eq!(second.run_round(&store).await.unwrap(), None, "the first was faster");
        let seen = store.revision().await.unwrap();
        put().await;
        assert_eq!(second.run_round(&store).await.unwrap(), Some(seen), "the first is gone");
        let old = store.range(RangeRequest::key("a").at_revision(seen - 1)).await;
        assert!(matches!(old, Err(Error::Compacted { .. })), "{old:?}");
        assert_eq!(store.get(COMPACT_REV_KEY).await.unwrap().unwrap().value, seen.to_string());
    }
}
