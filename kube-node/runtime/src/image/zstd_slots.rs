//! Limits how many Zstandard layers are extracted at once, since each decoder may hold a large window.

use std::io;

use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::stack::LayerArchive;

/// The permits to run a Zstandard decoder.
///
/// One slot is reserved for layers whose download is complete, and only that slot is ever waited for. So a
/// registry that hangs cannot hold up the layers of other images.
#[derive(Debug)]
pub(super) struct ZstdSlots {
    /// The slots that a layer may take while it is still downloading.
    streaming: Semaphore,
    /// The reserved slot.
    downloaded: Semaphore,
}

impl ZstdSlots {
    pub(super) fn new(decoders: usize) -> Self {
        Self { streaming: Semaphore::new(decoders.saturating_sub(1)), downloaded: Semaphore::new(1) }
    }

    /// Takes a free slot, or else waits for the download and then for a slot. Blocks the thread, which must be one
    /// of tokio's blocking pool.
    pub(super) fn acquire(&self, archive: &mut impl LayerArchive) -> io::Result<SemaphorePermit<'_>> {
        if let Ok(slot) = self.streaming.try_acquire() {
            return Ok(slot);
        }

        archive.wait_until_complete()?;

        // A slot may have become free during the download.
        if let Ok(slot) = self.streaming.try_acquire() {
            return Ok(slot);
        }

        Handle::current().block_on(self.downloaded.acquire()).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An archive whose download never completes.
    struct Stalled;

    impl io::Read for Stalled {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Ok(0)
        }
    }

    impl LayerArchive for Stalled {
        fn wait_until_complete(&mut self) -> io::Result<()> {
            Err(io::ErrorKind::TimedOut.into())
        }
    }

    #[tokio::test]
    async fn last_zstd_slot_is_for_a_complete_download() {
        let test = || {
            let slots = ZstdSlots::new(2);
            let _streaming = slots.acquire(&mut Stalled).unwrap();
            assert_eq!(slots.acquire(&mut Stalled).unwrap_err().kind(), io::ErrorKind::TimedOut);

            let _last = slots.acquire(&mut io::empty()).unwrap();
            assert_eq!(slots.downloaded.available_permits(), 0);
        };
        tokio::task::spawn_blocking(test).await.unwrap();
    }
}
