//! Drives the I/O-free MVCC state: locking, watchers, timers and persistence.

mod commit_latency;
mod delegate;
mod journal;
mod limits;
mod maintenance;
mod range_index;
#[cfg(feature = "raft")]
mod replicated;
mod watcher;
mod watcher_registry;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;
use std::thread::JoinHandle;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, SetOnce};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

pub(crate) use self::commit_latency::CommitLatency;
pub(crate) use self::delegate::delegate;
use self::journal::{GroupCommitter, PendingCommit};
use self::limits::Limits;
use self::watcher_registry::WatcherRegistry;
use crate::blocking::BlockingThread;
use crate::engine::Engine;
use crate::mvcc::{self, MvccState, RangeCountCache, RangeScan, SubRevisionScan};
use crate::{
    AutoCompaction, Config, Error, LeaseRequest, LeaseResponse, Maintenance, Metadata, RangeRequest,
    RangeResponse, Result, Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
    validation,
};

/// The number of keys a range read visits, or revisions a compaction frees, before releasing the lock.
const ITEMS_PER_LOCK: usize = 1024;
/// The size of a batch from which large writes wait for the next one. A commit copies its batch twice, and on a full disk
/// it has to fit in one reserved file.
const FULL_BATCH_BYTES: u64 = 2 << 20;

/// A running store. Dropping it stops its maintenance task and commit thread, and ends its watches.
#[derive(Debug)]
pub(crate) struct MvccDriver {
    shared: Arc<MvccDriverState>,
    committer: Option<JoinHandle<()>>,
    _stop: DropGuard,
}

/// The state that the driver shares with its tasks and watchers.
#[derive(Debug)]
pub(crate) struct MvccDriverState {
    state: RwLock<MvccState>,
    watchers: Mutex<WatcherRegistry>,
    config: Config,
    limits: Limits,
    /// The fault that has stopped the store for good.
    fatal: SetOnce<Error>,
    /// The group committer that persists changes; `None` for in-memory and replicated stores.
    journal: Option<Arc<GroupCommitter>>,
    rng: Mutex<fastrand::Rng>,
    counts: Mutex<RangeCountCache>,
    /// A copy of the change counter of the metadata records (server state outside the keyspace), readable
    /// without the state lock.
    records_version: AtomicU64,
    /// Wakes the maintenance task.
    wake_maintenance: Arc<Notify>,
    /// Whether the maintenance task is waiting to be woken by the next write.
    maintenance_idle: AtomicBool,
    /// Set if Raft, rather than the maintenance task, expires leases and compacts history.
    #[cfg(feature = "raft")]
    replicated: replicated::ReplicationHooks,
}

/// The outcome of a change that may have to wait for the pending commit.
enum Attempt<T> {
    Done(T),
    /// The change must be tried again. [`MvccDriverState::write`] waits for the commit, so a retry loop does not spin.
    AfterCommit,
}

impl MvccDriver {
    /// Starts a store without persistence. Lease expiry and auto-compaction only work if this is called
    /// within a tokio runtime.
    pub(crate) fn start(state: MvccState, config: Config) -> Self {
        Self::with_journal(state, config, None, limits::STANDALONE)
    }

    /// Starts a store that persists its changes in `engine`.
    pub(crate) fn start_durable(
        state: MvccState,
        config: Config,
        mut engine: Box<dyn Engine>,
    ) -> Result<Self> {
        engine.reserve(config.disk_reserve_bytes);
        let journal = Arc::new(GroupCommitter::new(engine));
        let mut driver = Self::with_journal(state, config, Some(journal.clone()), limits::STANDALONE);
        let committer =
            journal::spawn_commit_thread(driver.shared.clone(), journal).map_err(Error::storage)?;
        driver.committer = Some(committer);
        Ok(driver)
    }

    fn with_journal(
        state: MvccState,
        config: Config,
        journal: Option<Arc<GroupCommitter>>,
        member: u64,
    ) -> Self {
        let rng = config.seed.map_or_else(fastrand::Rng::new, fastrand::Rng::with_seed);
        let shared = Arc::new(MvccDriverState {
            limits: Limits::new(&state, &config, member),
            fatal: SetOnce::new(),
            state: RwLock::new(state),
            watchers: Mutex::default(),
            config,
            journal,
            rng: Mutex::new(rng),
            counts: Mutex::default(),
            records_version: AtomicU64::new(0),
            wake_maintenance: Arc::default(),
            maintenance_idle: AtomicBool::new(false),
            #[cfg(feature = "raft")]
            replicated: replicated::ReplicationHooks::default(),
        });
        let stop = CancellationToken::new();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(maintenance::run(
                Arc::downgrade(&shared),
                shared.wake_maintenance.clone(),
                stop.clone(),
            ));
        }
        Self { shared, committer: None, _stop: stop.drop_guard() }
    }

    /// Commits all pending changes.
    pub(crate) async fn flush(&self) -> Result<()> {
        self.shared.write(|_| Ok(())).await
    }
}

impl Drop for MvccDriver {
    fn drop(&mut self) {
        if let (Some(journal), Some(committer)) = (&self.shared.journal, self.committer.take()) {
            journal.stop();
            if committer.join().is_err() {
                tracing::error!("commit thread panicked");
            }
        }
        self.shared.watchers.lock().close();
    }
}

impl MvccDriverState {
    /// Applies `change` to the state and returns once the result is durable and visible.
    async fn write<T>(&self, change: impl FnOnce(&mut MvccState) -> Result<T>) -> Result<T> {
        let (output, durable) = self.apply(change)?;
        if let Some(commit) = durable {
            commit.complete(self).await?;
        }
        if self.maintenance_idle.swap(false, Ordering::Relaxed) {
            self.wake_maintenance.notify_one();
        }
        Ok(output)
    }

    /// Applies `change` to the state. Returns its result and the commit to wait for, if any.
    fn apply<T>(
        &self,
        change: impl FnOnce(&mut MvccState) -> Result<T>,
    ) -> Result<(T, Option<PendingCommit<'_>>)> {
        let mut state = self.state.write();
        if let Some(failure) = state.failure() {
            return Err(failure.clone());
        }

        let output = change(&mut state)?;
        self.enforce_limits(&mut state)?;
        self.sync_records_version(&state);

        if let Some(journal) = &self.journal {
            // Even a write that changes nothing may have read data that is not durable yet.
            let commit = if state.is_durable() { None } else { Some(journal.enqueue()) };
            return Ok((output, commit));
        }

        let head = state.head();
        let woken = self.publish(&mut state, head);
        drop(state);
        wake_all(woken);
        Ok((output, None))
    }

    /// Reports a fault that cannot end to those who wait in [`Store::failed`]. The first one counts.
    fn report_fatal(&self, error: Error) {
        let _ = self.fatal.set(error);
    }

    fn sync_records_version(&self, state: &MvccState) {
        self.records_version.store(state.records_version(), Ordering::Release);
    }

    /// Makes all revisions up to `revision` visible. Returns the watchers to wake after the lock is released.
    fn publish(&self, state: &mut MvccState, revision: Revision) -> Vec<Waker> {
        let revisions = state.publish(revision);
        if revisions.is_empty() {
            return Vec::new();
        }
        self.wake_for_compaction(state);
        let before = revisions.start() - 1;
        let woken = self.watchers.lock().publish(state, revisions);
        self.pack(state, before);
        woken
    }

    /// If compression is enabled, compresses the values of two old revisions for each revision published
    /// after `before`, so that it catches up after a Raft snapshot is installed.
    fn pack(&self, state: &mut MvccState, before: Revision) {
        if self.config.pack {
            state.pack(usize::try_from(2 * (state.visible() - before)).unwrap_or(0).min(ITEMS_PER_LOCK));
        }
    }

    fn wake_for_compaction(&self, state: &MvccState) {
        if let AutoCompaction::Revisions(keep) = self.config.auto_compaction
            && maintenance::exceeds_retention(state, keep)
        {
            self.wake_maintenance.notify_one();
        }
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.write(|state| state.compact(revision)).await?;
        while !self.write(|state| Ok(state.sweep(ITEMS_PER_LOCK))).await? {
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn try_raise_revision(&self, state: &mut MvccState, revision: Revision) -> Result<Attempt<()>> {
        let head = state.head();
        if revision <= head {
            return Ok(Attempt::Done(()));
        }
        // The commit of the writes in flight needs the history that this discards.
        if state.visible() < head {
            return Ok(Attempt::AfterCommit);
        }

        state.raise_revision(revision)?;
        let woken = self.watchers.lock().rewind(head + 1);
        wake_all(woken);
        Ok(Attempt::Done(()))
    }

    /// Reads a range in steps, releasing the lock in between. If compaction overtakes a read at the current
    /// revision, it starts over in a single step, which cannot be overtaken again.
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let mut first_step = ITEMS_PER_LOCK;
        loop {
            let (mut scan, mut done) = {
                let state = self.state.read();
                let mut scan = RangeScan::new(&state, request.clone(), state.visible())?;
                scan.load_cached_count(&self.counts.lock());
                let done = scan.step(&state, first_step);
                (scan, done)
            };
            while let Ok(false) = done {
                tokio::task::yield_now().await;
                done = scan.step(&self.state.read(), ITEMS_PER_LOCK);
            }
            match done {
                Err(Error::Compacted { .. }) if request.revision().is_none() => first_step = usize::MAX,
                Err(error) => return Err(error),
                Ok(_) => {
                    scan.cache_remaining_count(&mut self.counts.lock());
                    return Ok(scan.finish());
                }
            }
        }
    }

    /// Returns the sub-revision of each key that was changed in `revision`. Scans in steps, releasing the
    /// lock in between.
    async fn sub_revisions(&self, revision: Revision) -> Result<BTreeMap<Bytes, u32>> {
        let mut scan = SubRevisionScan::new(revision);
        while !scan.step(&self.state.read(), ITEMS_PER_LOCK)? {
            tokio::task::yield_now().await;
        }
        Ok(scan.finish())
    }

    async fn grant(&self, id: i64, ttl: Duration) -> Result<LeaseResponse> {
        let output = self
            .write(|state| {
                let id = if id == 0 { self.generate_lease_id(state) } else { id };
                state.grant(id, ttl, Instant::now())
            })
            .await?;
        self.wake_maintenance.notify_one();
        Ok(output)
    }

    fn generate_lease_id(&self, state: &MvccState) -> i64 {
        let mut rng = self.rng.lock();
        loop {
            let id = rng.i64(1..i64::MAX);
            if state.is_lease_id_available(id) {
                return id;
            }
        }
    }
}

fn wake_all(wakers: Vec<Waker>) {
    for waker in wakers {
        waker.wake();
    }
}

#[async_trait]
impl Store for MvccDriver {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        validation::check_range(&request, &self.shared.config)?;
        self.shared.range(request).await
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        validation::check_txn(&request, &self.shared.config)?;
        if request.is_read_only() {
            return self.shared.state.read().read(request);
        }

        let shared = &self.shared;
        let mut request = request;
        loop {
            let attempt = shared.write(|state| {
                let is_batch_full = state.unstaged_bytes() > FULL_BATCH_BYTES && shared.journal.is_some();
                if is_batch_full && mvcc::growth(&request) > mvcc::LARGE_WRITE_BYTES {
                    return Ok(Attempt::AfterCommit);
                }
                shared.check_space(state, &request)?;
                // No attempt follows this one, so the request can be moved out.
                state.apply(std::mem::take(&mut request)).map(Attempt::Done)
            });
            if let Attempt::Done(response) = attempt.await? {
                return Ok(response);
            }
        }
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        validation::check_watch(&request, &self.shared.config)?;
        watcher::start(&self.shared, request)
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.shared.compact(revision).await
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        let shared = &self.shared;
        match request {
            LeaseRequest::Grant { id, ttl } => shared.grant(id, ttl).await,
            LeaseRequest::Revoke { id } => shared.write(|state| state.revoke(id)).await,
            // A lease renewal is persisted only if the lease has a TTL checkpoint, because a crash must not
            // restore that stale TTL.
            LeaseRequest::KeepAlive { id } if shared.state.read().has_lease_checkpoint(id) => {
                shared.write(|state| state.keep_alive(id, Instant::now())).await
            }
            LeaseRequest::KeepAlive { id } => shared.state.write().keep_alive(id, Instant::now()),
            LeaseRequest::TimeToLive { id } => shared.state.read().time_to_live(id, Instant::now()),
            LeaseRequest::List => Ok(shared.state.read().lease_ids()),
        }
    }

    fn metadata(&self) -> Option<&dyn Metadata> {
        Some(self)
    }

    fn maintenance(&self) -> Option<&dyn Maintenance> {
        Some(self)
    }

    async fn failed(&self) -> Error {
        self.shared.fatal.wait().await.clone()
    }

    async fn status(&self) -> Result<StoreStatus> {
        let state = self.shared.state.read();
        Ok(StoreStatus {
            revision: state.visible(),
            compacted: state.compacted(),
            keys: state.keys(),
            bytes: state.bytes(),
            quota: self.shared.quota_status(&state),
            bytes_on_disk: self.shared.journal.as_ref().map_or(0, |journal| journal.disk_bytes()),
            watchers: self.shared.watchers.lock().watcher_count(),
            leases: state.lease_count(),
            failure: state.failure().cloned(),
        })
    }
}

#[async_trait]
impl Metadata for MvccDriver {
    async fn records(&self) -> Result<BTreeMap<Bytes, Bytes>> {
        Ok(self.shared.state.read().records().clone())
    }

    async fn write_records(&self, changes: Vec<(Bytes, Option<Bytes>)>) -> Result<()> {
        let quota = self.shared.records_quota();
        self.shared.write(|state| state.write_records(changes, quota)).await
    }

    async fn swap_records(
        &self,
        expected: (Bytes, Option<Bytes>),
        changes: Vec<(Bytes, Option<Bytes>)>,
    ) -> Result<bool> {
        let quota = self.shared.records_quota();
        self.shared.write(|state| state.swap_records(&expected, changes, quota)).await
    }

    fn records_version(&self) -> u64 {
        self.shared.records_version.load(Ordering::Acquire)
    }

    async fn sub_revisions(&self, revision: Revision) -> Result<BTreeMap<Bytes, u32>> {
        self.shared.sub_revisions(revision).await
    }
}

#[async_trait]
impl Maintenance for MvccDriver {
    async fn defragment(&self) -> Result<()> {
        let Some(journal) = &self.shared.journal else { return Ok(()) };
        let thread = BlockingThread::start()?;
        loop {
            let journal = journal.clone();
            let shared = self.shared.clone();
            // Commits can proceed between steps.
            if !thread.run(move || journal.defragment(&shared)).await?? {
                return Ok(());
            }
        }
    }

    fn can_raise_revision(&self) -> bool {
        true
    }

    async fn raise_revision(&self, revision: Revision) -> Result<()> {
        loop {
            let attempt = self.shared.write(|state| self.shared.try_raise_revision(state, revision));
            if let Attempt::Done(()) = attempt.await? {
                return Ok(());
            }
        }
    }
}
