//! Garbage collection of attachments, and `CHECK` after a restart.

use std::sync::Arc;

use cni_client::CachedAttachment;

use super::convert;
use super::network::{CniNetworkState, is_namespace};
use crate::Result;

/// Maximum number of failed `ADD`s kept for another `DEL` attempt. A pod that retries with a broken
/// configuration leaves one behind each time.
const MAX_FAILED_ADDS: usize = 64;

/// Runs `CHECK` on all attachments, then collects garbage periodically until the task is aborted.
pub(super) async fn run(network: Arc<CniNetworkState>) {
    network.check_all().await;
    loop {
        if let Err(error) = network.collect_garbage(|cached| !is_namespace(&cached.attachment.netns)).await {
            tracing::warn!(%error, "CNI garbage collection failed, retrying");
        }
        tokio::time::sleep(network.config.gc_period).await;
    }
}

impl CniNetworkState {
    async fn check_all(&self) {
        for CachedAttachment { network, attachment, .. } in self.client.cached().await.unwrap_or_default() {
            let _sandbox_guard = self.lock_sandbox(&attachment.container_id).await;
            match self.client.check(&network, &attachment).await {
                Ok(()) | Err(cni_client::Error::NotAttached { .. }) => {}
                Err(_) if !is_namespace(&attachment.netns) => {}
                Err(error) => tracing::warn!(sandbox = attachment.container_id, %error, "CNI CHECK failed"),
            }
        }
    }

    /// Runs `DEL` for the stale attachments and then `GC`. Returns the first error.
    pub(super) async fn collect_garbage(&self, is_stale: impl Fn(&CachedAttachment) -> bool) -> Result<()> {
        let mut collected = Ok(());
        let mut unfinished = 0;
        for cached in
            self.client.cached().await.map_err(convert::error)?.into_iter().filter(|cached| is_stale(cached))
        {
            let _sandbox_guard = self.lock_sandbox(&cached.attachment.container_id).await;
            if !self.client.cached_for(&cached.attachment).await.map_err(convert::error)?.contains(&cached) {
                continue;
            }
            let deleted = self.del(&cached, &cached.attachment.netns).await;
            if deleted.is_err() && cached.result.is_none() {
                unfinished += 1;
                if unfinished > MAX_FAILED_ADDS {
                    self.client.forget(&cached).await.map_err(convert::error)?;
                }
            }
            collected = collected.and(deleted);
        }
        collected.and(self.send_gc(is_stale).await)
    }

    async fn send_gc(&self, is_stale: impl Fn(&CachedAttachment) -> bool) -> Result<()> {
        // Skip CNI `GC` while an `ADD` or `DEL` holds the lock: waiting for exclusive access would block
        // every pod behind one whose plugin hangs.
        let (Ok(network), Ok(_exclusive)) = (self.current_network(), self.operations.try_write()) else {
            return Ok(());
        };
        let valid = self
            .client
            .cached()
            .await
            .map_err(convert::error)?
            .into_iter()
            .filter(|cached| !is_stale(cached));
        let valid: Vec<_> = valid.map(|cached| cached.attachment).collect();
        self.client.gc_plugins(&network, &valid).await.map_err(convert::error)
    }
}
