//! Garbage collection of attachments, and `CHECK` after a restart.

use std::sync::Arc;

use cni_client::Cached;

use super::convert;
use super::network::{Inner, is_namespace};
use crate::Result;

/// So many failed `ADD`s are kept for another `DEL`. A pod that retries over a broken configuration leaves one each time.
const MOST_UNFINISHED: usize = 64;

/// Collects until it is aborted.
pub(super) async fn run(network: Arc<Inner>) {
    network.check_all().await;
    loop {
        if let Err(error) = network.collect(|cached| !is_namespace(&cached.attachment.netns)).await {
            tracing::warn!(%error, "CNI garbage collection failed, retrying");
        }
        tokio::time::sleep(network.config.gc_period).await;
    }
}

impl Inner {
    async fn check_all(&self) {
        for Cached { network, attachment, .. } in self.client.cached().await.unwrap_or_default() {
            let _turn = self.turn(&attachment.container_id).await;
            match self.client.check(&network, &attachment).await {
                Ok(()) | Err(cni_client::Error::NotAttached { .. }) => {}
                Err(_) if !is_namespace(&attachment.netns) => {}
                Err(error) => tracing::warn!(sandbox = attachment.container_id, %error, "CNI CHECK failed"),
            }
        }
    }

    /// Deletes the stale attachments and sends `GC`; the first failure.
    pub(super) async fn collect(&self, is_stale: impl Fn(&Cached) -> bool) -> Result<()> {
        let (mut collected, mut unfinished) = (Ok(()), 0);
        for cached in
            self.client.cached().await.map_err(convert::error)?.into_iter().filter(|cached| is_stale(cached))
        {
            let _turn = self.turn(&cached.attachment.container_id).await;
            if !self.client.cached_for(&cached.attachment).await.map_err(convert::error)?.contains(&cached) {
                continue;
            }
            let deleted = self.del(&cached, &cached.attachment.netns).await;
            if deleted.is_err() && cached.result.is_none() {
                unfinished += 1;
                if unfinished > MOST_UNFINISHED {
                    self.client.forget(&cached).await.map_err(convert::error)?;
                }
            }
            collected = collected.and(deleted);
        }
        collected.and(self.send_gc(is_stale).await)
    }

    async fn send_gc(&self, is_stale: impl Fn(&Cached) -> bool) -> Result<()> {
        // Waiting for the lock would hold up every pod behind one whose plugin hangs.
        let (Ok(network), Ok(_alone)) = (self.current(), self.operations.try_write()) else { return Ok(()) };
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
