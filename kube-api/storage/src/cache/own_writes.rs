//! Waits for the cache to reflect this server's own writes.

use kube_api_schema::error::{Error, Result};

use super::handle::{READY_TIMEOUT, WatchCache};

impl WatchCache {
    /// Waits until the cache has completed its initial list and reflects all of this server's writes. Sends
    /// no request to the store, since the watch delivers the writes anyway.
    pub async fn wait_for_own_writes(&self) -> Result<()> {
        self.wait_ready().await?;
        let mut revisions = self.0.revision.subscribe();
        let caught_up = revisions.wait_for(|_| self.0.state.lock().has_seen_own_writes());
        let Ok(caught_up) = tokio::time::timeout(READY_TIMEOUT, caught_up).await else {
            return Err(Error::Unavailable("the watch cache is late".to_owned()));
        };
        caught_up.map(drop).map_err(Error::internal)
    }
}
