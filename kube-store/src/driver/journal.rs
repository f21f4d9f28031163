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
//! When the disk is full, waiting callers get an error, new writes are rejected, and the commit thread
//! retries the batch until it fits. The failed writes then take effect after all, as they can after any lost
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

use super::{CommitLatency, MvccDriverState};
use crate::engine::{Batch, Engine};
use crate::{Error, Result};

/// The delay before a commit that failed on a full disk is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which a caller may delay other writes before it starts its inline commit.
const MAX_RESERVATION: Duration = Duration::from_millis(1);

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
        let ((sender, durable), mut inline) = (oneshot::channel(), None);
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
        let now =
            self.writer.try_lock().and_then(|slot| slot.as_ref().map(|writer| writer.engine.disk_bytes()));
        now.unwrap_or_else(|| self.disk_bytes.load(Ordering::Relaxed))
    }

    /// Runs one step of defragmentation and returns whether there is more to do. Blocks.
    pub(super) fn shrink(&self, shared: &MvccDriverState) -> Result<bool> {
        let mut slot = self.writer.lock();
        if let Some(failure) = shared.state.read().failure() {
            return Err(failure.clone());
        }
        // The `BatchWriter` is dropped rather than put back if the engine panics, because the engine's state
        // is then unknown.
        let mut writer = slot.take().ok_or_else(Error::closed)?;
        let outcome = writer.engine.shrink().map_err(Error::storage);
        if let Err(error) = &outcome {
            if writer.engine.can_go_on() {
                tracing::warn!(%error, "defragmentation failed");
            } else {
                tracing::error!(%error, "defragmentation failed, rejecting all further writes");
                shared.state.write().fail(error.clone());
            }
        }
        *slot = Some(writer);
        outcome
    }

    /// Stops the commit thread once no commit is pending.
    pub(super) fn stop(&self) {
        self.queue.lock().stop = true;
        self.wake.notify_one();
    }

    /// Blocks until the commit thread has to commit. Returns `false` when it should stop.
    fn wait_for_work(&self) -> bool {
        let mut queue = self.queue.lock();
        while matches!(queue.owner, CommitOwner::Reserved(_) | CommitOwner::Caller)
            || (queue.owner == CommitOwner::Idle && !queue.stop)
        {
            if !queue.stalled {
                self.wake.wait(&mut queue);
            } else if self.wake.wait_for(&mut queue, RETRY_INTERVAL).timed_out()
                && queue.owner == CommitOwner::Idle
            {
                queue.owner = CommitOwner::Thread;
            }
        }
        queue.owner == CommitOwner::Thread
    }

    /// Releases the right to commit, handing it to the commit thread if callers are waiting.
    fn release_permit(&self) {
        let mut queue = self.queue.lock();
        let next = if queue.waiting.is_empty() { CommitOwner::Idle } else { CommitOwner::Thread };
        let before = std::mem::replace(&mut queue.owner, next);
        if before == CommitOwner::Caller && (next == CommitOwner::Thread || queue.stop) {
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
            (queue.stop, queue.waiting) = (true, Vec::new());
            return Err(Error::closed());
        };
        let (revision, waiting) = {
            let mut state = shared.state.write();
            let revision = state.encode_changes(&mut writer.batch);
            (revision, std::mem::take(&mut self.queue.lock().waiting))
        };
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
        woken.into_iter().for_each(std::task::Waker::wake);
        for caller in waiting {
            // Ignore the send error: the task waiting for this commit may have been cancelled.
            let _ = caller.send(outcome.clone());
        }
        outcome
    }

    fn write(&self, shared: &MvccDriverState, writer: &mut BatchWriter) -> Result<()> {
        if let Some(failure) = shared.state.read().failure().filter(|_| !writer.stalled) {
            return Err(failure.clone());
        }
        if writer.batch.is_empty() {
            return Ok(());
        }
        let start = Instant::now();
        let outcome = writer.engine.commit(&writer.batch).map_err(Error::storage);
        if let Err(error) = &outcome
            && writer.engine.can_go_on()
        {
            if !std::mem::replace(&mut writer.stalled, true) {
                tracing::error!(%error, "commit failed, rejecting writes until it succeeds");
            }
            return outcome;
        }
        writer.batch.clear();
        self.latency.record(start.elapsed());
        if let Err(error) = &outcome {
            writer.stalled = false;
            tracing::error!(%error, "commit failed, rejecting all further writes");
        }
        writer.commits += 1;
        if writer.commits.is_multiple_of(256) {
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
    use crate::engine::MemoryEngine;
    use crate::mvcc::MvccState;
    use crate::{Config, PutRequest, Store, TxnRequest};

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn write_does_not_wait_for_caller_that_is_late_for_its_inline_commit() {
        let engine = Box::new(MemoryEngine::default());
        let store = MvccDriver::start_durable(MvccState::new(true), Config::default(), engine).unwrap();
        let journal = store.shared.journal.as_ref().unwrap();
        (0..1000).for_each(|_| journal.latency.record(Duration::ZERO));
        let put = |key: &'static str| store.txn(TxnRequest::of([PutRequest::new(key, "value").into()]));
        let mut late = put("a");
        assert!(futures::poll!(&mut late).is_pending());
        assert!(matches!(journal.queue.lock().owner, CommitOwner::Reserved(_)));
        tokio::time::sleep(2 * MAX_RESERVATION).await;
        let next = tokio::time::timeout(Duration::from_secs(60), put("b")).await.unwrap().unwrap();
        assert_eq!(late.await.unwrap().revision + 1, next.revision);
    }
}
