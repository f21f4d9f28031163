//! The background task for lease expiry, lease checkpoints, auto-compaction, watch progress notifications and
//! the compression of loaded values. It sets no timer while none of these can become due, so tests with a
//! paused clock see only their own timers.

use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::MvccDriverState;
use crate::mvcc::MvccState;
use crate::{AutoCompaction, Error, Revision};

/// Runs the maintenance loop until the store is dropped or `stop` is cancelled.
pub(super) async fn run(shared: Weak<MvccDriverState>, wake: Arc<Notify>, stop: CancellationToken) {
    let mut task = MaintenanceTask::default();
    loop {
        let Some(store) = shared.upgrade() else { return };
        let Ok(next) = AssertUnwindSafe(task.tick(&store, Instant::now())).catch_unwind().await else {
            return store.report_fatal(Error::panicked("the store's maintenance task"));
        };
        drop(store);

        let timer = async {
            match next {
                Some(next) => sleep_until(next).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            () = wake.notified() => {}
            () = timer => {}
        }
    }
}

/// Whether the history exceeds `keep` revisions by more than 10%.
pub(super) fn exceeds_retention(state: &MvccState, keep: u64) -> bool {
    let kept = u64::try_from(state.visible() - state.compacted()).unwrap_or(0);
    kept > keep.saturating_add(keep / 10).saturating_add(1)
}

/// The delay before expired leases are revoked again while the store rejects writes.
const EXPIRY_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of leases checkpointed in one write.
const CHECKPOINT_BATCH_SIZE: usize = 1000;
/// The number of loaded values that are compressed under one lock, and the pause after each batch. Compression
/// takes longer than loading, so it runs after the store has opened, on about a quarter of a core.
const PACK_BATCH_SIZE: usize = 256;
const PACK_PAUSE: Duration = Duration::from_millis(4);

#[derive(Default)]
struct MaintenanceTask {
    /// Samples of the current revision over time, for age-based compaction.
    samples: VecDeque<(Instant, Revision)>,
    next_sample: Option<Instant>,
    next_progress: Option<Instant>,
    next_checkpoint: Option<Instant>,
    /// Whether the loaded values have been compressed.
    is_packed: bool,
}

impl MaintenanceTask {
    /// Runs all work that is due and returns the next deadline.
    async fn tick(&mut self, shared: &MvccDriverState, now: Instant) -> Option<Instant> {
        let lease = expire_leases(shared, now).await;
        let compaction = match shared.config.auto_compaction {
            AutoCompaction::Off | AutoCompaction::Size => None,
            AutoCompaction::Revisions(keep) => {
                compact_by_revisions(shared, keep).await;
                None
            }
            AutoCompaction::Age(age) => self.compact_by_age(shared, age, now).await,
        };
        let progress = self.notify_progress(shared, now);
        let checkpoint = self.checkpoint_leases(shared, now).await;
        [lease, compaction, progress, checkpoint, self.pack_loaded(shared)].into_iter().flatten().min()
    }

    fn pack_loaded(&mut self, shared: &MvccDriverState) -> Option<Instant> {
        self.is_packed = self.is_packed || !shared.config.pack || shared.state.write().pack(PACK_BATCH_SIZE);
        (!self.is_packed).then(|| Instant::now() + PACK_PAUSE)
    }

    async fn compact_by_age(
        &mut self,
        shared: &MvccDriverState,
        age: Duration,
        now: Instant,
    ) -> Option<Instant> {
        let period = age / 10;
        if self.next_sample.is_none_or(|at| at <= now) {
            // Set `maintenance_idle` before reading the revision, so that any later write wakes the
            // maintenance task.
            shared.maintenance_idle.store(true, Ordering::Relaxed);
            let (newest, compacted) = {
                let state = shared.state.read();
                (state.visible(), state.compacted())
            };
            let sampled = self
                .samples
                .back()
                .map_or(compacted.max(MvccState::INITIAL_REVISION), |(_, revision)| *revision);
            if newest > sampled {
                self.samples.push_back((now, newest));
            }
            let mut target = None;
            while let Some((at, revision)) = self.samples.front().copied()
                && at + age <= now
            {
                self.samples.pop_front();
                target = Some(revision);
            }
            if let Some(revision) = target {
                compact(shared, revision).await;
            }
            self.next_sample = self.samples.front().map(|_| now + period);
        }
        if self.next_sample.is_some() {
            shared.maintenance_idle.store(false, Ordering::Relaxed);
        }
        self.next_sample
    }

    /// Checkpoints the remaining TTL of leases that outlive the checkpoint interval.
    async fn checkpoint_leases(&mut self, shared: &MvccDriverState, now: Instant) -> Option<Instant> {
        let interval = shared.config.lease_checkpoints?;
        #[cfg(feature = "raft")]
        if shared.replicated.is_enabled() {
            return None;
        }
        if self.next_checkpoint.is_none_or(|at| at <= now) {
            let is_due = self.next_checkpoint.is_some();
            let all: Vec<_> = match is_due {
                true => shared.state.read().leases_to_checkpoint(interval, now).collect(),
                false => Vec::new(),
            };
            for chunk in all.chunks(CHECKPOINT_BATCH_SIZE) {
                let write = shared.write(|state| {
                    state.checkpoint_leases(chunk, now);
                    Ok(())
                });
                if let Err(error) = write.await {
                    tracing::warn!(%error, "lease checkpoint failed");
                }
            }
            let any = shared.state.read().lease_count() > 0;
            self.next_checkpoint = any.then(|| now + interval);
        }
        self.next_checkpoint
    }

    fn notify_progress(&mut self, shared: &MvccDriverState, now: Instant) -> Option<Instant> {
        let mut hub = shared.watchers.lock();
        let wakers = match self.next_progress {
            Some(at) if at <= now => hub.request_progress_all(),
            Some(at) if hub.has_progress_watchers() => return Some(at),
            _ if hub.has_progress_watchers() => Some(Vec::new()),
            _ => None,
        };
        drop(hub);
        self.next_progress = wakers.is_some().then(|| now + shared.config.progress_interval);
        wakers.into_iter().flatten().for_each(std::task::Waker::wake);
        self.next_progress
    }
}

async fn compact_by_revisions(shared: &MvccDriverState, keep: u64) {
    let target = {
        let state = shared.state.read();
        if !exceeds_retention(&state, keep) {
            return;
        }
        state.visible() - i64::try_from(keep).unwrap_or(i64::MAX)
    };
    compact(shared, target).await;
}

async fn compact(shared: &MvccDriverState, revision: Revision) {
    #[cfg(feature = "raft")]
    if shared.replicated.compact(revision) {
        return;
    }
    match shared.compact(revision).await {
        Ok(()) => tracing::debug!(revision, "compacted history"),
        // A failed auto-compaction is only logged: either a concurrent compaction went further, or the store
        // has failed, which every write reports.
        Err(error) => tracing::debug!(revision, %error, "auto-compaction failed"),
    }
}

/// Revokes expired leases and returns the next expiry time.
async fn expire_leases(shared: &MvccDriverState, now: Instant) -> Option<Instant> {
    #[cfg(feature = "raft")]
    if shared.replicated.is_enabled() {
        return None;
    }
    loop {
        let (at, id) = shared.state.read().next_lease_expiry()?;
        if at > now {
            return Some(at);
        }
        // Check the lease's expiry again under the write lock, because it may have been renewed.
        let revoke = |state: &mut MvccState| match state.next_lease_expiry() {
            Some((at, due)) if at <= now && due == id => state.revoke(id).map(drop),
            _ => Ok(()),
        };
        if let Err(error) = shared.write(revoke).await {
            // The commit has logged the cause.
            tracing::debug!(lease = id, %error, "failed to revoke expired lease");
            return shared.fatal.get().is_none().then(|| now + EXPIRY_RETRY_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::driver::MvccDriver;
    use crate::{Config, PutRequest, StoreExt, TxnRequest};

    #[tokio::test(start_paused = true)]
    async fn loaded_values_are_compressed_after_store_opens() {
        let mut state = MvccState::new(false);
        let value = Bytes::from("value ".repeat(100));
        for number in 0..1000 {
            state
                .apply(TxnRequest::of([PutRequest::new(format!("/{number}"), value.clone()).into()]))
                .unwrap();
        }
        state.publish(Revision::MAX);
        let store = MvccDriver::start(state, Config { pack: true, ..Config::default() });
        let read = async || store.get("/700").await.unwrap().unwrap().value;
        assert_eq!(read().await.as_ptr(), value.as_ptr(), "the value is not compressed yet");
        tokio::time::sleep(Duration::from_secs(1)).await;
        let unpacked = read().await;
        assert!(unpacked == value && unpacked.as_ptr() != value.as_ptr());
    }
}
