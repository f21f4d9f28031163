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

use super::{MvccDriverState, wake_all};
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
        let packing = self.pack_loaded(shared);

        [lease, compaction, progress, checkpoint, packing].into_iter().flatten().min()
    }

    /// Compresses one batch of the values that were loaded from disk. Returns when the next batch is due.
    fn pack_loaded(&mut self, shared: &MvccDriverState) -> Option<Instant> {
        if self.is_packed || !shared.config.pack {
            return None;
        }
        self.is_packed = shared.state.write().pack(PACK_BATCH_SIZE);
        if self.is_packed { None } else { Some(Instant::now() + PACK_PAUSE) }
    }

    /// Compacts the revisions older than `age`. Revisions carry no time, so the current one is sampled ten times
    /// per `age`.
    async fn compact_by_age(
        &mut self,
        shared: &MvccDriverState,
        age: Duration,
        now: Instant,
    ) -> Option<Instant> {
        if self.next_sample.is_none_or(|at| at <= now) {
            // Set `maintenance_idle` before reading the revision, so that any later write wakes the
            // maintenance task.
            shared.maintenance_idle.store(true, Ordering::Relaxed);
            self.sample_revision(&shared.state.read(), now);

            let mut target = None;
            while let Some((_, revision)) = self.samples.pop_front_if(|(at, _)| *at + age <= now) {
                target = Some(revision);
            }
            if let Some(revision) = target {
                compact(shared, revision).await;
            }
            self.next_sample = if self.samples.is_empty() { None } else { Some(now + age / 10) };
        }

        if self.next_sample.is_some() {
            shared.maintenance_idle.store(false, Ordering::Relaxed);
        }
        self.next_sample
    }

    /// Records the current revision, unless nothing was written since the last sample or compaction.
    fn sample_revision(&mut self, state: &MvccState, now: Instant) {
        let previous = match self.samples.back() {
            Some((_, revision)) => *revision,
            None => state.compacted().max(MvccState::INITIAL_REVISION),
        };
        if state.visible() > previous {
            self.samples.push_back((now, state.visible()));
        }
    }

    /// Checkpoints the remaining TTL of leases that outlive the checkpoint interval.
    async fn checkpoint_leases(&mut self, shared: &MvccDriverState, now: Instant) -> Option<Instant> {
        let interval = shared.config.lease_checkpoints?;
        #[cfg(feature = "raft")]
        if shared.replicated.is_enabled() {
            return None;
        }

        if let Some(due) = self.next_checkpoint {
            if due > now {
                return Some(due);
            }
            let leases: Vec<_> = shared.state.read().leases_to_checkpoint(interval, now).collect();
            for chunk in leases.chunks(CHECKPOINT_BATCH_SIZE) {
                let write = shared.write(|state| {
                    state.checkpoint_leases(chunk, now);
                    Ok(())
                });
                if let Err(error) = write.await {
                    tracing::warn!(%error, "lease checkpoint failed");
                }
            }
        }

        let has_leases = shared.state.read().lease_count() > 0;
        self.next_checkpoint = if has_leases { Some(now + interval) } else { None };
        self.next_checkpoint
    }

    /// Sends the periodic progress notifications if they are due, and returns when the next ones are.
    fn notify_progress(&mut self, shared: &MvccDriverState, now: Instant) -> Option<Instant> {
        let mut watchers = shared.watchers.lock();
        if !watchers.has_progress_watchers() {
            self.next_progress = None;
            return None;
        }

        let next = now + shared.config.progress_interval;
        if *self.next_progress.get_or_insert(next) <= now {
            let woken = watchers.request_progress_all();
            drop(watchers);
            wake_all(woken);
            self.next_progress = Some(next);
        }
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
        let revoked = shared.write(|state| match state.next_lease_expiry() {
            Some((at, due)) if at <= now && due == id => state.revoke(id).map(drop),
            _ => Ok(()),
        });
        if let Err(error) = revoked.await {
            // The commit has logged the cause.
            tracing::debug!(lease = id, %error, "failed to revoke expired lease");
            let can_recover = shared.fatal.get().is_none();
            return if can_recover { Some(now + EXPIRY_RETRY_INTERVAL) } else { None };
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
