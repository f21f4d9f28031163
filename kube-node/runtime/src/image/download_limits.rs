//! Limits concurrent layer downloads, such that a registry that hangs delays no pull from another.

use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::weak_map::WeakValueMap;

const MAX_DOWNLOADS_PER_REGISTRY: usize = 32;
/// The maximum number of layers that are extracted while they download. Each keeps two threads waiting for its registry.
const MAX_STREAMING_EXTRACTIONS: usize = 8;

#[derive(Debug)]
pub(super) struct DownloadLimits {
    by_registry: WeakValueMap<Semaphore>,
    streaming: Semaphore,
}

impl Default for DownloadLimits {
    fn default() -> Self {
        Self { by_registry: WeakValueMap::default(), streaming: Semaphore::new(MAX_STREAMING_EXTRACTIONS) }
    }
}

impl DownloadLimits {
    /// Waits for a permit to download from `registry`.
    pub(super) async fn acquire(&self, registry: &str) -> Result<OwnedSemaphorePermit, AcquireError> {
        let permits =
            self.by_registry.get_or_insert_with(registry, || Semaphore::new(MAX_DOWNLOADS_PER_REGISTRY));
        permits.acquire_owned().await
    }

    /// Returns a permit to extract a layer while it downloads. Without one, it is extracted afterwards.
    pub(super) fn try_stream(&self) -> Option<SemaphorePermit<'_>> {
        self.streaming.try_acquire().ok()
    }
}
