//! Closes the store once the machine's last task has dropped it.

use std::sync::Arc;
use std::time::Duration;

use kube_store::Store;
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A reference to the store that outlasts the components' own.
#[derive(Clone)]
pub(crate) struct StoreRelease {
    store: Arc<dyn Store>,
    /// The number of references before any component had one. A caller may keep some to its own store.
    initial_references: usize,
}

impl StoreRelease {
    pub(super) fn new(store: &Arc<dyn Store>) -> Self {
        Self { initial_references: Arc::strong_count(store), store: store.clone() }
    }

    /// Waits for the tasks on background threads, which end shortly after the others, and drops the store.
    pub(crate) async fn close(self) {
        let unused = async {
            while Arc::strong_count(&self.store) > self.initial_references {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(TIMEOUT, unused).await.is_err() {
            tracing::warn!("the store is still in use after the machine has stopped");
        }
    }
}
