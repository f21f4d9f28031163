//! Compacts the store's history periodically, as kube-apiserver compacts etcd.
//!
//! Upstream's servers agree on one compactor through a key in the store. Servers on `RootedStore`s of one store share
//! its history but no key, so here a server looks whether the history is short already, and then leaves it alone.

use std::sync::Arc;

use kube_store::{Error, RangeRequest, Revision, Store};

use crate::registry::Registry;

/// A key to read at an old revision. It need not exist.
const PROBE_KEY: &str = "/registry/health";

/// Starts compacting until the server stops, unless the interval is zero.
pub(super) fn start(registry: &Registry) {
    let interval = registry.config.compaction_interval;
    if interval.is_zero() {
        return;
    }

    let store = Arc::clone(&registry.store);
    let compact_forever = async move {
        let mut compactor = Compactor::default();
        loop {
            tokio::time::sleep(interval).await;
            if let Err(error) = compactor.run_round(&*store).await {
                tracing::warn!(%error, "failed to compact the store, so its history grows until the next attempt");
            }
        }
    };
    registry.tasks.spawn("compaction", registry.stop.clone().run_until_cancelled_owned(compact_forever));
}

/// The store's revisions in the last two rounds.
#[derive(Debug, Default)]
struct Compactor {
    previous: Option<Revision>,
    before_previous: Option<Revision>,
}

impl Compactor {
    /// Compacts up to the previous round's revision, so that one interval of history stays readable.
    async fn run_round(&mut self, store: &dyn Store) -> kube_store::Result<()> {
        let head = store.head().await?;
        let Some(target) = self.previous.replace(head) else { return Ok(()) };
        let oldest = self.before_previous.replace(target);

        // This server has compacted up to `oldest` at most, so if that is gone, another server is compacting.
        if let Some(oldest) = oldest
            && is_compacted(store, oldest).await?
        {
            tracing::debug!(
                revision = target,
                "skipping compaction, because another server compacts the store"
            );
            return Ok(());
        }

        match store.compact(target).await {
            // The history is at least that short already.
            Err(Error::Compacted { .. }) => Ok(()),
            result => result,
        }
    }
}

async fn is_compacted(store: &dyn Store, revision: Revision) -> kube_store::Result<bool> {
    match store.range(RangeRequest::key(PROBE_KEY).at_revision(revision).count_only()).await {
        Ok(_) => Ok(false),
        Err(Error::Compacted { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use kube_store::{MemoryStore, RootedStore, StoreExt};

    use super::*;

    #[tokio::test]
    async fn one_tenant_compacts_and_another_takes_over() {
        let store = Arc::new(MemoryStore::new());
        let round = async |compactor: &mut Compactor, root: &'static str| {
            let tenant = RootedStore::new(store.clone(), root);
            tenant.put("/key", "").await.unwrap();
            compactor.run_round(&tenant).await.unwrap();
            store.head().await.unwrap()
        };
        let oldest_readable = async || {
            let mut revision = 1;
            while is_compacted(&*store, revision).await.unwrap() {
                revision += 1;
            }
            revision
        };
        let mut first = Compactor::default();
        let mut second = Compactor::default();
        round(&mut first, "/a").await;
        round(&mut second, "/b").await;
        let seen_by_first = round(&mut first, "/a").await;
        round(&mut second, "/b").await;

        // The second has compacted last, so the first holds back.
        let compacted_by_second = oldest_readable().await;
        let seen_last_by_first = round(&mut first, "/a").await;
        assert_eq!(oldest_readable().await, compacted_by_second);
        assert!(compacted_by_second < seen_by_first);

        // The second is gone.
        round(&mut first, "/a").await;
        assert_eq!(oldest_readable().await, seen_last_by_first);
    }
}
