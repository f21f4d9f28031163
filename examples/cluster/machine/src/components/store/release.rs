//! Closes the store once the machine's last task has dropped it.

use std::sync::Arc;
use std::time::Duration;

use kube_store::Store;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A reference to the store that outlasts the components' own.
#[derive(Clone)]
pub(crate) struct StoreRelease {
    store: Arc<dyn Store>,
}

impl StoreRelease {
    /// Wraps `store` in a second `Arc`, whose count leaves out the references that a caller keeps to its own store.
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self { store: Arc::new(store) }
    }

    /// Returns a reference for a component.
    pub(super) fn store(&self) -> Arc<dyn Store> {
        self.store.clone()
    }

    /// Waits for the tasks on background threads, which end shortly after the others.
    pub(crate) async fn wait_until_unused(&self) {
        while Arc::strong_count(&self.store) > 1 {
            sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn store_release_waits_only_for_components() {
        let callers = Arc::new(kube_store::MemoryStore::new());
        let cached = callers.clone();
        let release = StoreRelease::new(callers.clone());
        let components = release.store();

        drop(cached);
        assert!(release.wait_until_unused().now_or_never().is_none());

        drop(components);
        assert!(release.wait_until_unused().now_or_never().is_some());
    }
}
