//! Compacts a store that the caller has supplied, as kube-apiserver compacts etcd.

use std::sync::Arc;
use std::time::Duration;

use kube_store::{Error, Revision, Store};

pub(crate) const DEFAULT_INTERVAL: Duration = Duration::from_secs(300);

/// Compacts up to the revision of one interval ago, so that at least one interval of history stays readable.
pub(crate) async fn run(store: Arc<dyn Store>, interval: Duration) {
    let mut previous = None;
    loop {
        tokio::time::sleep(interval).await;
        if let Err(error) = compact(&*store, &mut previous).await {
            tracing::warn!(%error, "store compaction failed");
        }
    }
}

async fn compact(store: &dyn Store, previous: &mut Option<Revision>) -> kube_store::Result<()> {
    let Some(revision) = previous.replace(store.head().await?) else { return Ok(()) };
    match store.compact(revision).await {
        // The store is idle, or also compacts itself.
        Err(Error::Compacted { .. }) => Ok(()),
        result => result,
    }
}
