//! Closes the store once the machine's last task has dropped it.

use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_store::Store;
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A reference to the store that outlasts the components' own.
#[derive(Clone)]
pub(crate) struct StoreRelease {
    store: Arc<dyn Store>,
    /// The number of references before any component had one. A caller may keep some to its own store, and add more.
    initial_references: usize,
}

impl StoreRelease {
    pub(super) fn new(store: &Arc<dyn Store>) -> Self {
        Self { initial_references: Arc::strong_count(store), store: store.clone() }
    }

    /// Waits for the tasks on background threads, which end shortly after the others, and drops the store.
    pub(crate) async fn close(self) -> Result<(), Failure> {
        let unused = async {
            while Arc::strong_count(&self.store) > self.initial_references {
                sleep(POLL_INTERVAL).await;
            }
        };
        let is_shared = self.initial_references > 1;
        match timeout(TIMEOUT, unused).await {
            Err(_) if !is_shared => Err("the machine has stopped, but its store is still in use".into()),
            _ => Ok(()),
        }
    }
}
