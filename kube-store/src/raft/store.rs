//! The Raft-replicated implementation of the store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::command::{CommandResult, RaftCommand};
use super::core::RaftCore;
use super::driver::{RaftGauges, RaftInput, RaftTask};
use super::{Inbox, MemberChange, MemberInfo, RaftConfig, RaftStatus, Role, Transport, record};
use crate::driver::MvccDriver;
use crate::engine::Engine;
use crate::{
    Error, LeaseRequest, LeaseResponse, Maintenance, Metadata, Precondition, RangeRequest, RangeResponse,
    Result, Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream, validation,
};

/// The maximum number of concurrent requests per member. Further requests wait.
const MAX_CONCURRENT_REQUESTS: usize = 4096;
/// The capacity of a member's input queue: room for all concurrent requests and as many frames.
const INPUT_QUEUE_CAPACITY: usize = 2 * MAX_CONCURRENT_REQUESTS;

/// One member of a Raft-replicated store. Every member serves every request: writes are forwarded to the leader, and
/// reads and watches are served locally once this member has applied everything that was committed when they arrived.
/// An acknowledged write is durable on a quorum.
///
/// A write that failed with [`Error::Unavailable`] may have been applied. A member whose disk fails or holds corrupt
/// data stops and serves nothing. One that is short of space, memory or descriptors resumes when the shortage ends.
///
/// Requires the `raft` feature.
#[derive(Debug)]
pub struct RaftStore {
    store: Arc<MvccDriver>,
    config: RaftConfig,
    inputs: mpsc::Sender<RaftInput>,
    status: watch::Receiver<RaftStatus>,
    gauges: Arc<RaftGauges>,
    request_permits: Semaphore,
    rng: Mutex<fastrand::Rng>,
    task: JoinHandle<()>,
    _stop: DropGuard,
}

impl RaftStore {
    /// Returns the cluster ID and member ID stored in `engine`, if any. Blocks.
    pub fn identity(engine: &dyn Engine) -> Result<Option<(u64, u64)>> {
        record::identity(engine)
    }

    /// Returns the member list stored in `engine`, which may be stale. Blocks.
    pub fn stored_members(engine: &dyn Engine) -> Result<Vec<MemberInfo>> {
        Ok(record::members(engine)?.all.into_values().collect())
    }

    /// Starts the member stored in `engine`, or a new member. It sends to its peers through `transport` and
    /// receives from them through [`RaftStore::inbox`]. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the disk holds corrupt data, and [`Error::ForeignData`] if it is another member's.
    pub async fn open(
        mut engine: impl Engine,
        config: RaftConfig,
        transport: Arc<dyn Transport>,
    ) -> Result<Self> {
        config.validate()?;
        let rng = config.store.seed.map_or_else(fastrand::Rng::new, fastrand::Rng::with_seed);
        // Do not use the seeded RNG: the nonce tells this run's requests from those of earlier runs, so it
        // must not repeat.
        let nonce = fastrand::u64(..);

        let now = Instant::now();
        let core_config = config.clone();
        let loaded = crate::blocking::run(move || {
            engine.reserve(core_config.store.disk_reserve_bytes);
            RaftCore::load(&engine, core_config, nonce, now).map(|(core, state)| (engine, core, state))
        });
        let (engine, core, state) = loaded.await??;
        let store = Arc::new(MvccDriver::start_replicated(state, config.store.clone(), config.id));

        let initial_status = core.status();
        transport.members(&initial_status.members);
        let (status_tx, status) = watch::channel(initial_status);
        let (inputs, input_rx) = mpsc::channel(INPUT_QUEUE_CAPACITY);
        let gauges = Arc::new(RaftGauges::new(&engine));
        let stop = CancellationToken::new();
        let task = RaftTask::new(
            core,
            store.clone(),
            Box::new(engine),
            transport,
            input_rx,
            status_tx,
            gauges.clone(),
            stop.clone(),
        )?;
        compact_by_leader(&store, inputs.downgrade(), status.clone());

        Ok(Self {
            store,
            config,
            inputs,
            status,
            gauges,
            request_permits: Semaphore::new(MAX_CONCURRENT_REQUESTS),
            rng: Mutex::new(rng),
            task: tokio::spawn(task.run()),
            _stop: stop.drop_guard(),
        })
    }

    /// The inbox for frames from peers.
    pub fn inbox(&self) -> Inbox {
        Inbox(self.inputs.clone())
    }

    /// The cluster ID.
    pub fn cluster(&self) -> u64 {
        self.config.cluster
    }

    /// This member's ID.
    pub fn id(&self) -> u64 {
        self.config.id
    }

    /// The minimum election timeout.
    pub fn election_timeout(&self) -> std::time::Duration {
        let ticks = u32::try_from(self.config.election_ticks).unwrap_or(u32::MAX);
        self.config.tick.saturating_mul(ticks)
    }

    /// The current term, as far as this member knows.
    pub fn term(&self) -> u64 {
        self.status.borrow().term
    }

    /// The leader's ID, as far as this member knows.
    pub fn leader(&self) -> Option<u64> {
        self.status.borrow().leader
    }

    /// Whether this member is a learner, or not yet a member.
    pub fn is_learner(&self) -> bool {
        self.status.borrow().role == Role::Learner
    }

    /// Subscribes to this member's Raft status.
    pub fn watch_status(&self) -> watch::Receiver<RaftStatus> {
        self.status.clone()
    }

    /// This member's current Raft status.
    pub fn raft_status(&self) -> RaftStatus {
        self.status.borrow().clone()
    }

    /// Returns how often this member sent heartbeats late as the leader, for example because of a slow disk.
    #[cfg(feature = "server")]
    pub(crate) fn late_heartbeats(&self) -> u64 {
        self.gauges.late_heartbeats.load(Ordering::Relaxed)
    }

    /// Waits until this member's Raft status satisfies `predicate`, and returns that status.
    pub async fn wait_for(&self, predicate: impl FnMut(&RaftStatus) -> bool) -> Result<RaftStatus> {
        let seen = self.status.clone().wait_for(predicate).await.map(|status| status.clone());
        seen.map_err(|_| Error::closed())
    }

    /// Applies membership changes as one step. Only one change may be in progress at a time, and a learner can only be
    /// promoted once it has caught up; otherwise this returns [`Error::Unavailable`].
    pub async fn change_members(&self, changes: Vec<MemberChange>) -> Result<()> {
        self.propose(RaftCommand::Members(changes)).await.map(drop)
    }

    /// Transfers leadership to member `to`, and waits until it is the leader.
    #[doc(alias = "MoveLeader")]
    pub async fn transfer_leader(&self, to: u64) -> Result<()> {
        let send = self.inputs.send(RaftInput::TransferLeader(to));
        send.await.map_err(|_| Error::closed())?;
        let is_leader = self.wait_for(|status| status.leader == Some(to));
        timeout(self.config.timeout, is_leader).await.map_err(|_| timed_out())?.map(drop)
    }

    /// Returns the member list with a linearizable read; [`RaftStore::raft_status`] has the local view, which may be
    /// stale.
    pub async fn members(&self) -> Result<Vec<MemberInfo>> {
        self.catch_up().await?;
        // Wait for a second linearizable read, because the first may complete before the Raft status with the
        // latest member list is published.
        self.catch_up().await?;
        Ok(self.status.borrow().members.clone())
    }

    /// Performs a serializable read of this member's local state, which may be stale.
    pub async fn range_serializable(&self, request: RangeRequest) -> Result<RangeResponse> {
        self.store.range(request).await
    }

    /// Returns this member's local state, for serializable reads.
    #[cfg(feature = "server")]
    pub(crate) fn local(&self) -> &dyn Store {
        &*self.store
    }

    /// Waits until this member has applied all committed entries, if a leader is known.
    #[cfg(feature = "server")]
    pub(crate) async fn catch_up_if_leader_known(&self) {
        if self.leader().is_some() {
            // Without a quorum, the local state is the best available.
            let _ = timeout(2 * self.election_timeout(), self.catch_up()).await;
        }
    }

    /// Stops this member and waits until its engine is closed.
    pub async fn close(self) {
        let Self { task, _stop, .. } = self;
        drop(_stop);
        if task.await.is_err() {
            tracing::error!("Raft member task panicked");
        }
    }

    async fn propose(&self, command: RaftCommand) -> Result<CommandResult> {
        self.submit(|caller| RaftInput::Propose(command, caller)).await
    }

    /// Waits until this member has applied everything committed before the call (a linearizable read barrier).
    async fn catch_up(&self) -> Result<()> {
        self.submit(RaftInput::Read).await
    }

    async fn submit<T>(&self, input: impl FnOnce(oneshot::Sender<Result<T>>) -> RaftInput) -> Result<T> {
        if let Some(failure) = self.store.failure() {
            return Err(failure);
        }
        let request = async {
            let _permit = self.request_permits.acquire().await.map_err(|_| Error::closed())?;
            let (caller, response) = oneshot::channel();
            self.inputs.send(input(caller)).await.map_err(|_| Error::closed())?;
            response.await.map_err(|_| Error::closed())?
        };
        timeout(self.config.timeout, request).await.map_err(|_| timed_out())?
    }

    async fn lease_command(&self, command: RaftCommand) -> Result<LeaseResponse> {
        match self.propose(command).await? {
            CommandResult::Lease(response) => Ok(response),
            _ => Err(unexpected_response()),
        }
    }

    /// Grants a lease. If `id` is 0, picks a random ID and retries when it is already taken.
    async fn grant(&self, id: i64, ttl: std::time::Duration) -> Result<LeaseResponse> {
        loop {
            let chosen = if id == 0 { self.rng.lock().i64(1..i64::MAX) } else { id };
            match self.lease_command(RaftCommand::Grant(chosen, ttl)).await {
                Err(Error::Precondition(Precondition::LeaseExists(_))) if id == 0 => {}
                outcome => return outcome,
            }
        }
    }
}

#[async_trait]
impl Store for RaftStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        validation::check_range(&request, &self.config.store)?;
        self.catch_up().await?;
        self.store.range(request).await
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        validation::check_txn(&request, &self.config.store)?;
        if request.is_read_only() {
            self.catch_up().await?;
            return self.store.txn(request).await;
        }
        // Check the quota before replication, not on apply, because members' memory accounting differs at any
        // given moment.
        self.store.check_space(&request)?;
        match self.propose(RaftCommand::Txn(request)).await? {
            CommandResult::Txn(response) => Ok(response),
            _ => Err(unexpected_response()),
        }
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        validation::check_watch(&request, &self.config.store)?;
        // A watch with a start revision misses nothing on a lagging member, and must also work without a leader.
        if request.start_revision.is_none_or(|revision| revision < 1) {
            self.catch_up().await?;
        }
        self.store.watch(request).await
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.propose(RaftCommand::Compact(revision)).await.map(drop)
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        match request {
            LeaseRequest::Grant { id, ttl } => self.grant(id, ttl).await,
            LeaseRequest::Revoke { id } => self.lease_command(RaftCommand::Revoke(id)).await,
            LeaseRequest::KeepAlive { id } => self.lease_command(RaftCommand::KeepAlive(id)).await,
            LeaseRequest::TimeToLive { .. } | LeaseRequest::List => {
                self.catch_up().await?;
                self.store.lease(request).await
            }
        }
    }

    fn metadata(&self) -> Option<&dyn Metadata> {
        Some(self)
    }

    fn maintenance(&self) -> Option<&dyn Maintenance> {
        Some(self)
    }

    /// Also returns once this member has been removed from its group.
    async fn failed(&self) -> Error {
        // The status channel closes when the member's task ends.
        let _ = self.wait_for(|_| false).await;
        self.store.failure().unwrap_or_else(|| Error::panicked("the Raft member's task"))
    }

    async fn status(&self) -> Result<StoreStatus> {
        let status = self.store.status().await?;
        Ok(StoreStatus { bytes_on_disk: self.gauges.disk_bytes.load(Ordering::Relaxed), ..status })
    }
}

#[async_trait]
impl Metadata for RaftStore {
    async fn records(&self) -> Result<BTreeMap<Bytes, Bytes>> {
        self.store.records().await
    }

    async fn write_records(&self, changes: Vec<(Bytes, Option<Bytes>)>) -> Result<()> {
        self.store.check_records(&changes)?;
        self.propose(RaftCommand::Records(changes)).await.map(drop)
    }

    async fn swap_records(
        &self,
        expected: (Bytes, Option<Bytes>),
        changes: Vec<(Bytes, Option<Bytes>)>,
    ) -> Result<bool> {
        self.store.check_records(&changes)?;
        match self.propose(RaftCommand::SwapRecords(expected, changes)).await? {
            CommandResult::Swapped(swapped) => Ok(swapped),
            _ => Err(unexpected_response()),
        }
    }

    fn records_version(&self) -> u64 {
        self.store.records_version()
    }

    async fn sub_revisions(&self, revision: Revision) -> Result<BTreeMap<Bytes, u32>> {
        self.store.sub_revisions(revision).await
    }
}

#[async_trait]
impl Maintenance for RaftStore {
    /// Defragments only this member.
    async fn defragment(&self) -> Result<()> {
        let (caller, done) = oneshot::channel();
        self.inputs.send(RaftInput::Defragment(caller)).await.map_err(|_| Error::closed())?;
        done.await.map_err(|_| self.store.failure().unwrap_or_else(Error::closed))?
    }
}

/// Sets up automatic compaction: every member detects when it is due, but only the leader proposes it.
fn compact_by_leader(
    store: &MvccDriver,
    inputs: mpsc::WeakSender<RaftInput>,
    status: watch::Receiver<RaftStatus>,
) {
    store.set_compactor(Box::new(move |revision| {
        let is_leader = {
            let status = status.borrow();
            status.leader == Some(status.id)
        };
        if is_leader && let Some(inputs) = inputs.upgrade() {
            // Nobody waits for the result, and a compaction that is dropped becomes due again.
            let (caller, _) = oneshot::channel();
            let _ = inputs.try_send(RaftInput::Propose(RaftCommand::Compact(revision), caller));
        }
    }));
}

fn timed_out() -> Error {
    Error::Unavailable { reason: "request timed out".into() }
}

fn unexpected_response() -> Error {
    Error::corrupt("response does not match the request")
}
