//! Group commit: a single committer at a time writes everything applied during the previous commit, with one
//! batch and one sync.
//!
//! Callers evaluate their own transactions under the state lock. If no commit is in progress, the caller
//! commits inline, because a round trip to another thread takes as long as a sync. It first yields once, so
//! that other tasks' writes join the batch. Writes that arrive during the commit are left to the commit
//! thread, so a caller commits at most one batch for others. On a busy runtime a yield takes long, so a later
//! write hands an overdue commit to the commit thread.
//!
//! Only one sync is in flight at a time. Overlapping two would help where a sync takes milliseconds:
//! acknowledged callers return while the next sync is already running, so each joins only every second batch.
//! With 64 or 300 callers and syncs of 2 to 8 ms, throughput is 0.45 to 0.49 of what a single batch for all
//! would reach, so the gain is at most a factor of two. The log format allows overlap (frames record the last
//! synced sequence), but responses would have to wait for the earlier write, and its failure would have to
//! undo a later successful one. With syncs of 50 to 90 µs the store is CPU-bound and there is nothing to
//! gain.
//!
//! When space, memory or descriptors run out, waiting callers get an error, new writes are rejected, and the commit
//! thread retries the batch until it succeeds. The failed writes then take effect after all, as they can after any lost
//! response.
//!
//! An inline commit blocks its tokio worker, even the only one, for no longer than a task may block: writes
//! that arrive meanwhile share the next batch, and switching threads per commit is slower. On a slower disk,
//! in a current-thread runtime or outside any runtime, the commit thread does all commits.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{CommitLatency, MvccDriverState, wake_all};
use crate::engine::{Batch, Engine};
use crate::{Error, Result};

/// The delay before a commit that failed for a shortage is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which a caller may delay other writes before it starts its inline commit.
const MAX_RESERVATION: Duration = Duration::from_millis(1);
/// The number of commits after which the cached size on disk is refreshed.
const COMMITS_PER_SIZE_REFRESH: u64 = 256;

/// The group commit state shared by callers and the commit thread.
#[derive(Debug)]
pub(super) struct GroupCommitter {
    queue: Mutex<CommitQueue>,
    wake: Condvar,
    /// The engine and its batch, used by the thread that is committing; `None` once the store is closed.
    writer: Mutex<Option<BatchWriter>>,
    disk_bytes: AtomicU64,
    latency: CommitLatency,
}

#[derive(Debug, Default)]
struct CommitQueue {
    waiting: Vec<oneshot::Sender<Result<()>>>,
    owner: CommitOwner,
    /// Whether a failed batch is waiting to be retried.
    stalled: bool,
    stop: bool,
}

/// The thread that currently has the exclusive right to commit: a caller's, the commit thread, or none.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum CommitOwner {
    #[default]
    Idle,
    /// A caller has yielded, and will commit when it runs again. Others may take over after this deadline.
    Reserved(Instant),
    Caller,
    Thread,
}

/// A writing task's change on its way to disk.
#[derive(Debug)]
pub(super) struct PendingCommit<'a> {
    durable: oneshot::Receiver<Result<()>>,
    /// Set if the writing task is to commit the batch itself, on its own thread.
    inline: Option<CommitReservation<'a>>,
}

/// The obligation to start the reserved commit. Dropping it hands the commit to the commit thread.
#[derive(Debug)]
struct CommitReservation<'a>(&'a GroupCommitter);

impl GroupCommitter {
    pub(super) fn new(engine: Box<dyn Engine>) -> Self {
        Self {
            queue: Mutex::default(),
            wake: Condvar::new(),
            disk_bytes: AtomicU64::new(engine.disk_bytes()),
            writer: Mutex::new(Some(BatchWriter {
                engine,
                batch: Batch::default(),
                stalled: false,
                commits: 0,
            })),
            latency: CommitLatency::default(),
        }
    }

    /// Requests a commit of all applied changes. Must be called under the state lock.
    pub(super) fn enqueue(&self) -> PendingCommit<'_> {
        let (sender, durable) = oneshot::channel();
        let mut inline = None;
        let mut queue = self.queue.lock();
        if queue.stop {
            return PendingCommit { durable, inline };
        }
        queue.waiting.push(sender);
        match queue.owner {
            CommitOwner::Idle if self.latency.allows_inline(1) => {
                queue.owner = CommitOwner::Reserved(Instant::now() + MAX_RESERVATION);
                inline = Some(CommitReservation(self));
            }
            CommitOwner::Reserved(deadline) if Instant::now() < deadline => {}
            CommitOwner::Idle | CommitOwner::Reserved(_) => self.hand_to_thread(&mut queue),
            CommitOwner::Caller | CommitOwner::Thread => {}
        }
        PendingCommit { durable, inline }
    }

    fn hand_to_thread(&self, queue: &mut CommitQueue) {
        queue.owner = CommitOwner::Thread;
        self.wake.notify_one();
    }

    /// Returns the size on disk in bytes. While a commit is in progress, returns a cached value that may be
    /// several commits old.
    pub(super) fn disk_bytes(&self) -> u64 {
        if let Some(slot) = self.writer.try_lock()
            && let Some(writer) = slot.as_ref()
        {
            return writer.engine.disk_bytes();
        }
        self.disk_bytes.load(Ordering::Relaxed)
    }

    /// Runs one step of defragmentation and returns whether there is more to do. Blocks.
    pub(super) fn defragment(&self, shared: &MvccDriverState) -> Result<bool> {
        let mut slot = self.writer.lock();
        if let Some(failure) = shared.state.read().failure() {
            return Err(failure.clone());
        }
        // The `BatchWriter` is dropped rather than put back if the engine panics, because the engine's state
        // is then unknown.
        let mut writer = slot.take().ok_or_else(Error::closed)?;
        let outcome = writer.engine.defragment().map_err(Error::storage);
        if let Err(error) = &outcome {
            if writer.engine.can_retry_commit() {
                tracing::warn!(%error, "defragmentation failed");
            } else {
                tracing::error!(%error, "defragmentation failed, rejecting all further writes");
                shared.state.write().fail(error.clone());
                shared.report_fatal(error.clone());
            }
        }
        *slot = Some(writer);
        outcome
    }

    /// Stops the commit thread once no commit is pending.
    pub(super) fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.stop = true;
        // The caller that holds the reservation may need the worker that is about to join the commit thread.
        if matches!(queue.owner, CommitOwner::Reserved(_)) {
            queue.owner = CommitOwner::Thread;
        }
        self.wake.notify_one();
    }

    /// Blocks until the commit thread has to commit. Returns `false` when it should stop.
    fn wait_for_work(&self) -> bool {
        let mut queue = self.queue.lock();
        loop {
            match queue.owner {
                CommitOwner::Thread => return true,
                CommitOwner::Idle if queue.stop => return false,
                CommitOwner::Idle | CommitOwner::Reserved(_) | CommitOwner::Caller => {}
            }

            if !queue.stalled {
                self.wake.wait(&mut queue);
                continue;
            }
            // New writes are rejected during a stall, so only this timer can retry the failed batch.
            let is_retry_due = self.wake.wait_for(&mut queue, RETRY_INTERVAL).timed_out();
            if is_retry_due && queue.owner == CommitOwner::Idle {
                queue.owner = CommitOwner::Thread;
            }
        }
    }

    /// Releases the right to commit, handing it to the commit thread if callers are waiting.
    fn release_permit(&self) {
        let mut queue = self.queue.lock();
        let next = if queue.waiting.is_empty() { CommitOwner::Idle } else { CommitOwner::Thread };
        let before = std::mem::replace(&mut queue.owner, next);
        // After a stall, the commit thread has to start its retry timer, because no further write will wake it.
        if before == CommitOwner::Caller && (next == CommitOwner::Thread || queue.stop || queue.stalled) {
            self.wake.notify_one();
        }
    }

    /// Commits all applied changes, makes them visible to reads and watches, and notifies the waiting callers.
    fn commit(&self, shared: &MvccDriverState) -> Result<()> {
        let mut slot = self.writer.lock();
        // The `BatchWriter` is dropped rather than put back if the engine panics, because the engine's state
        // is then unknown.
        let Some(mut writer) = slot.take() else {
            let mut queue = self.queue.lock();
            queue.stop = true;
            queue.waiting = Vec::new();
            shared.report_fatal(Error::panicked("the storage engine"));
            return Err(Error::closed());
        };

        // Callers enqueue under the state lock, so those taken here are exactly the ones in the batch.
        let (revision, waiting) = {
            let mut state = shared.state.write();
            let revision = state.encode_changes(&mut writer.batch);
            (revision, std::mem::take(&mut self.queue.lock().waiting))
        };

        // The state is unlocked during the sync, so that the next batch can form.
        let outcome = self.write(shared, &mut writer);

        let woken = {
            let mut state = shared.state.write();
            match &outcome {
                Ok(()) => {
                    if std::mem::take(&mut writer.stalled) {
                        tracing::info!("commit succeeded, accepting writes again");
                        state.clear_failure();
                    }
                    shared.publish(&mut state, revision)
                }
                Err(error) => {
                    state.fail(error.clone());
                    Vec::new()
                }
            }
        };
        self.queue.lock().stalled = writer.stalled;
        *slot = Some(writer);
        drop(slot);

        wake_all(woken);
        for caller in waiting {
            // Ignore the send error: the task waiting for this commit may have been cancelled.
            let _ = caller.send(outcome.clone());
        }
        outcome
    }

    /// Writes the batch to the engine. After a shortage, the batch is kept for the retry.
    fn write(&self, shared: &MvccDriverState, writer: &mut BatchWriter) -> Result<()> {
        if !writer.stalled
            && let Some(failure) = shared.state.read().failure()
        {
            return Err(failure.clone());
        }
        if writer.batch.is_empty() {
            return Ok(());
        }

        let start = Instant::now();
        let outcome = writer.engine.commit(&writer.batch).map_err(Error::storage);
        if let Err(error) = &outcome
            && writer.engine.can_retry_commit()
        {
            if !writer.stalled {
                tracing::error!(%error, "commit failed, rejecting writes until it succeeds");
            }
            writer.stalled = true;
            return outcome;
        }

        writer.batch.clear();
        self.latency.record(start.elapsed());
        if let Err(error) = &outcome {
            writer.stalled = false;
            tracing::error!(%error, "commit failed, rejecting all further writes");
            shared.report_fatal(error.clone());
        }

        shared.set_disk_room(writer.engine.room());
        writer.commits += 1;
        if writer.commits.is_multiple_of(COMMITS_PER_SIZE_REFRESH) {
            self.disk_bytes.store(writer.engine.disk_bytes(), Ordering::Relaxed);
        }
        outcome
    }
}

impl PendingCommit<'_> {
    /// Waits until the change is durable and visible.
    pub(super) async fn complete(self, shared: &MvccDriverState) -> Result<()> {
        if let Some(reservation) = self.inline {
            // Yield so that other tasks' writes join this batch.
            tokio::task::yield_now().await;
            reservation.commit(shared);
        }
        // The commit thread drops the remaining senders when it exits, so this wait cannot hang.
        self.durable.await.unwrap_or_else(|_| Err(Error::closed()))
    }
}

impl CommitReservation<'_> {
    /// Commits all applied changes on the calling thread, unless the commit thread has taken over. The reservation
    /// may be a later caller's by now, whose change is then committed too.
    fn commit(self, shared: &MvccDriverState) {
        let journal = self.0;
        // The obligation is met here, so `drop` must not hand it on.
        std::mem::forget(self);

        let mut queue = journal.queue.lock();
        if matches!(queue.owner, CommitOwner::Reserved(_)) {
            queue.owner = CommitOwner::Caller;
            drop(queue);
            let _permit = CommitPermit(journal);
            // Ignore a failed commit here: the caller receives the error like the other waiting tasks.
            let _ = journal.commit(shared);
        }
    }
}

impl Drop for CommitReservation<'_> {
    /// Hands the commit to the commit thread if the caller is cancelled before committing.
    fn drop(&mut self) {
        let mut queue = self.0.queue.lock();
        if matches!(queue.owner, CommitOwner::Reserved(_)) {
            self.0.hand_to_thread(&mut queue);
        }
    }
}

/// A caller's exclusive right to commit, which is released on drop.
struct CommitPermit<'a>(&'a GroupCommitter);

impl Drop for CommitPermit<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // The commit thread finds the engine gone, and fails all further writes.
            self.0.hand_to_thread(&mut self.0.queue.lock());
        } else {
            self.0.release_permit();
        }
    }
}

/// Spawns the commit thread.
pub(super) fn spawn_commit_thread(
    shared: Arc<MvccDriverState>,
    journal: Arc<GroupCommitter>,
) -> io::Result<JoinHandle<()>> {
    let committer = CommitThread { shared, journal };
    std::thread::Builder::new().name("kube-store".into()).spawn(move || committer.run())
}

/// The engine and the batch being committed to it.
#[derive(Debug)]
struct BatchWriter {
    engine: Box<dyn Engine>,
    batch: Batch,
    /// Whether the batch failed to commit and will be retried.
    stalled: bool,
    commits: u64,
}

struct CommitThread {
    shared: Arc<MvccDriverState>,
    journal: Arc<GroupCommitter>,
}

impl CommitThread {
    fn run(self) {
        while self.journal.wait_for_work() {
            // Ignore a failed commit here: the tasks waiting for it have already received the error.
            let _ = self.journal.commit(&self.shared);
            self.journal.release_permit();
        }
    }
}

impl Drop for CommitThread {
    /// Closes the engine and fails the waiting callers, so that they do not hang even if the engine panics.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.shared.report_fatal(Error::panicked("the commit thread"));
        }
        let mut queue = self.journal.queue.lock();
        queue.stop = true;
        queue.waiting.clear();
        drop(queue);
        self.journal.writer.lock().take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::MvccDriver;
    use crate::engine::{Fault, MemoryEngine, ScanCallback};
    use crate::mvcc::MvccState;
    use crate::{Config, PutRequest, Store, TxnRequest};

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// An engine whose failed commits can be retried, as on a full disk.
    #[derive(Debug)]
    struct RetryableEngine(MemoryEngine);

    impl Engine for RetryableEngine {
        fn scan(&self, prefix: &[u8], visit: &mut ScanCallback<'_>) -> io::Result<()> {
            self.0.scan(prefix, visit)
        }

        fn commit(&mut self, batch: &Batch) -> io::Result<()> {
            self.0.commit(batch)
        }

        fn can_retry_commit(&self) -> bool {
            true
        }

        fn disk_bytes(&self) -> u64 {
            0
        }
    }

    fn put(key: &'static str) -> TxnRequest {
        TxnRequest::of([PutRequest::new(key, "value").into()])
    }

    /// Starts a store whose commit thread has run once, and whose next write commits inline.
    async fn inline_store(engine: &MemoryEngine) -> (MvccDriver, Arc<GroupCommitter>) {
        let engine = Box::new(RetryableEngine(engine.clone()));
        let store = MvccDriver::start_durable(MvccState::new(true), Config::default(), engine).unwrap();
        let journal = store.shared.journal.clone().unwrap();
        store.txn(put("first")).await.unwrap();
        wait_until(|| journal.queue.lock().owner == CommitOwner::Idle).await;
        (0..1000).for_each(|_| journal.latency.record(Duration::ZERO));
        (store, journal)
    }

    async fn wait_until(condition: impl Fn() -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !condition() {
            assert!(Instant::now() < deadline, "timed out");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn write_does_not_wait_for_caller_that_is_late_for_its_inline_commit() {
        let (store, journal) = inline_store(&MemoryEngine::default()).await;
        let mut late = store.txn(put("a"));
        assert!(futures::poll!(&mut late).is_pending());
        assert!(matches!(journal.queue.lock().owner, CommitOwner::Reserved(_)));
        tokio::time::sleep(2 * MAX_RESERVATION).await;
        let next = tokio::time::timeout(TIMEOUT, store.txn(put("b"))).await.unwrap().unwrap();
        assert_eq!(late.await.unwrap().revision + 1, next.revision);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn inline_commit_that_fails_on_a_full_disk_is_retried() {
        let engine = MemoryEngine::default();
        let (store, _) = inline_store(&engine).await;
        engine.break_with(Fault::Before);
        store.txn(put("a")).await.unwrap_err();
        assert!(futures::poll!(store.failed()).is_pending());
        engine.repair();
        wait_until(|| store.shared.state.read().failure().is_none()).await;
        assert_eq!(store.txn(put("b")).await.unwrap().revision, 4);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn stop_takes_over_a_reserved_commit() {
        let engine = MemoryEngine::default();
        let (store, journal) = inline_store(&engine).await;
        let mut late = store.txn(put("a"));
        assert!(futures::poll!(&mut late).is_pending());
        journal.stop();
        wait_until(|| engine.commits() == 2).await;
        late.await.unwrap();
    }
}
