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
        // An unreadable cache is reported by the garbage collection that follows.
        let attachments = self.client.cached().await.unwrap_or_default();

        for CachedAttachment { network, attachment, .. } in attachments {
            let _sandbox_guard = self.sandbox_locks.lock(&attachment.container_id).await;
            match self.client.check(&network, &attachment).await {
                Ok(()) | Err(cni_client::Error::NotAttached { .. }) => {}
                // The sandbox is gone, so garbage collection removes the attachment.
                Err(_) if !is_namespace(&attachment.netns) => {}
                Err(error) => {
                    let sandbox = &attachment.container_id;
                    tracing::warn!(sandbox, %error, "CNI CHECK failed; the pod keeps running");
                }
            }
        }
    }

    /// Runs `DEL` for the stale attachments and then `GC`. Returns the first error.
    pub(super) async fn collect_garbage(&self, is_stale: impl Fn(&CachedAttachment) -> bool) -> Result<()> {
        let attachments = self.client.cached().await.map_err(convert::error)?;
        let mut result = Ok(());
        let mut failed_adds = 0;

        for cached in attachments {
            if !is_stale(&cached) {
                continue;
            }

            // The sandbox may have been removed or attached again before the lock was acquired.
            let _sandbox_guard = self.sandbox_locks.lock(&cached.attachment.container_id).await;
            let current = self.client.cached_for(&cached.attachment).await.map_err(convert::error)?;
            if !current.contains(&cached) {
                continue;
            }

            let deleted = self.del(&cached, &cached.attachment.netns).await;
            // A failed `DEL` is retried by the next collection. Only failed `ADD`s are ever given up, because a
            // configuration that failed `ADD` may fail `DEL` forever.
            let is_failed_add = cached.result.is_none();
            if deleted.is_err() && is_failed_add {
                failed_adds += 1;
                if failed_adds > MAX_FAILED_ADDS {
                    let sandbox = &cached.attachment.container_id;
                    tracing::debug!(sandbox, "too many failed CNI ADDs remain, giving up on the DEL of one");
                    self.client.forget(&cached).await.map_err(convert::error)?;
                }
            }
            result = result.and(deleted);
        }

        let gc_result = self.send_gc(is_stale).await;
        result.and(gc_result)
    }

    async fn send_gc(&self, is_stale: impl Fn(&CachedAttachment) -> bool) -> Result<()> {
        // Without a usable configuration there is no plugin to call. `ready` reports the reason.
        let Ok(network) = self.current_network() else { return Ok(()) };

        // Skip CNI `GC` while an `ADD` or `DEL` holds the lock: waiting for exclusive access would block
        // every pod behind one whose plugin hangs.
        let Ok(_exclusive) = self.operations.try_write() else {
            tracing::debug!("skipping CNI GC, because an ADD or DEL is in progress");
            return Ok(());
        };

        let attachments = self.client.cached().await.map_err(convert::error)?;
        let valid: Vec<_> = attachments
            .into_iter()
            .filter(|cached| !is_stale(cached))
            .map(|cached| cached.attachment)
            .collect();
        self.client.gc_plugins(&network, &valid).await.map_err(convert::error)
    }
}
