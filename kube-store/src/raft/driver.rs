//! The task that runs a Raft member: it owns the state machine and the storage engine, feeds in inputs, and
//! performs the resulting I/O.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::MemberChange;
use super::command::{CommandResult, RaftCommand};
use super::core::{OutgoingFrame, RaftCore, RaftDriverActions, member_removed_error};
use super::{RaftStatus, Transport};
use crate::blocking::BlockingThread;
use crate::driver::{CommitLatency, MvccDriver};
use crate::engine::{Batch, Engine};
use crate::{Error, Result};

/// The maximum number of inputs handled per batch, so that they share one sync.
const MAX_INPUTS_PER_BATCH: usize = 1024;

/// The largest batch that may be committed without a blocking thread: writing it takes about as long as a
/// sync. Snapshot batches are larger.
const MAX_INLINE_BATCH_BYTES: usize = 256 << 10;

/// The number of flushes to the storage engine before a defragmentation: the first persists the compaction,
/// and the second the deletes that result from it.
const FLUSHES_BEFORE_DEFRAGMENT: u8 = 2;

/// A message to a Raft member's task.
#[derive(Debug)]
pub(super) enum RaftInput {
    /// A frame from a peer.
    Frame(Bytes),
    /// Proposes a command and replies with its result.
    Propose(RaftCommand, oneshot::Sender<Result<CommandResult>>),
    /// Replies once everything committed so far has been applied.
    Read(oneshot::Sender<Result<()>>),
    /// Transfers leadership to the member with this ID.
    TransferLeader(u64),
    /// Reclaims disk space and replies when done.
    Defragment(oneshot::Sender<Result<()>>),
    /// A peer reports that this member has been removed from the group.
    Removed(Option<u64>),
}

/// Metrics that a Raft member's task keeps up to date.
#[derive(Debug)]
pub(super) struct RaftGauges {
    /// The size of the store on disk, in bytes.
    pub(super) disk_bytes: AtomicU64,
    /// The number of leader ticks that fired more than one tick interval late.
    pub(super) late_heartbeats: AtomicU64,
}

impl RaftGauges {
    pub(super) fn new(engine: &dyn Engine) -> Self {
        Self { disk_bytes: AtomicU64::new(engine.disk_bytes()), late_heartbeats: AtomicU64::new(0) }
    }
}

/// Client requests that are waiting for a response.
#[derive(Debug, Default)]
struct PendingRequests {
    next: u64,
    proposals: HashMap<u64, oneshot::Sender<Result<CommandResult>>>,
    reads: HashMap<u64, oneshot::Sender<Result<()>>>,
    defragments: Vec<oneshot::Sender<Result<()>>>,
    /// Flushes remaining before the defragmentation starts.
    flushes: u8,
}

/// A kind of command that the member proposes by itself, one at a time.
#[derive(Debug, Default)]
struct OwnProposal {
    /// The result of the last command, and the time after which it counts as lost.
    last: Option<(oneshot::Receiver<Result<CommandResult>>, Instant)>,
}

impl OwnProposal {
    /// Whether the last command has neither a result nor timed out.
    fn is_pending(&mut self) -> bool {
        // Dropping the receiver makes the next tick cancel the proposal.
        self.last.take_if(|(result, deadline)| !result.is_empty() || *deadline <= Instant::now());
        self.last.is_some()
    }
}

/// The task that drives one Raft member.
pub(super) struct RaftTask {
    pub(super) core: RaftCore,
    pub(super) store: Arc<MvccDriver>,
    /// The storage engine, or `None` while a blocking thread is using it.
    pub(super) engine: Option<Box<dyn Engine>>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) inputs: mpsc::Receiver<RaftInput>,
    pub(super) status: watch::Sender<RaftStatus>,
    pub(super) gauges: Arc<RaftGauges>,
    pub(super) stop: CancellationToken,
    pending: PendingRequests,
    pace: CommitLatency,
    /// The thread for slow disk work. It starts with the member, so that a later shortage of threads stops no write.
    disk_thread: BlockingThread,
    compaction: OwnProposal,
    quota_record: OwnProposal,
    /// Whether a linearizable read has completed since the start, which shows that the member has the group's data.
    has_caught_up: bool,
    /// The earliest time for another read by which the member finds that out itself.
    next_own_read: Instant,
}

impl RaftTask {
    #[expect(clippy::too_many_arguments, reason = "the parts are made in one place and named there")]
    pub(super) fn new(
        core: RaftCore,
        store: Arc<MvccDriver>,
        engine: Box<dyn Engine>,
        transport: Arc<dyn Transport>,
        inputs: mpsc::Receiver<RaftInput>,
        status: watch::Sender<RaftStatus>,
        gauges: Arc<RaftGauges>,
        stop: CancellationToken,
    ) -> Result<Self> {
        Ok(Self {
            core,
            store,
            engine: Some(engine),
            transport,
            inputs,
            status,
            gauges,
            stop,
            pending: PendingRequests::default(),
            pace: CommitLatency::default(),
            disk_thread: BlockingThread::start()?,
            compaction: OwnProposal::default(),
            quota_record: OwnProposal::default(),
            has_caught_up: false,
            next_own_read: Instant::now(),
        })
    }

    /// Runs until the task is cancelled, the disk fails or the member is removed.
    pub(super) async fn run(mut self) {
        let Err(error) = self.serve().await else { return };
        tracing::error!(member = self.core.id, %error, "Raft member stopped");
        self.store.fail(error.clone());

        // A caller may have stopped waiting, so a failed send is ignored.
        for (_, caller) in self.pending.proposals.drain() {
            let _ = caller.send(Err(error.clone()));
        }
        for (_, caller) in self.pending.reads.drain() {
            let _ = caller.send(Err(error.clone()));
        }
    }

    async fn serve(&mut self) -> Result<()> {
        let mut clock = tokio::time::interval(self.core.config.tick);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut inputs = Vec::new();
        self.process_work().await?;
        let stop = self.stop.clone();
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                due = clock.tick() => self.tick(due),
                count = self.inputs.recv_many(&mut inputs, MAX_INPUTS_PER_BATCH) => {
                    if count == 0 {
                        return Ok(());
                    }
                    self.handle_inputs(inputs.drain(..));
                }
                // A defragmentation goes on without waiting for input.
                () = std::future::ready(()), if !self.pending.defragments.is_empty() => {}
            }

            self.process_work().await?;
            if self.limit_history() {
                self.process_work().await?;
            }
            self.defragment_step().await?;
            if self.core.is_removed() {
                return Err(member_removed_error());
            }
        }
    }

    fn tick(&mut self, due: Instant) {
        let now = Instant::now();
        if self.core.is_leader() && now.saturating_duration_since(due) > self.core.config.tick {
            self.gauges.late_heartbeats.fetch_add(1, Ordering::Relaxed);
        }
        // Drop requests whose callers have stopped waiting.
        self.pending.reads.retain(|_, caller| !caller.is_closed());
        self.pending.proposals.retain(|number, caller| {
            let is_waiting = !caller.is_closed();
            if !is_waiting {
                self.core.cancel(*number);
            }
            is_waiting
        });
        let core = &mut self.core;
        self.store.with_state(|state| core.tick(state, now));
        self.share_quota(now);
    }

    /// Adopts the group's quota, and records this member's. That waits until it has caught up, because a quota chosen for
    /// a part of the data may be below the whole, and all members would adopt it.
    fn share_quota(&mut self, now: Instant) {
        let members = self.core.members().all.keys().copied();
        let Some((name, value)) = self.store.share_quota(members) else { return };

        if self.has_caught_up {
            if !self.quota_record.is_pending() {
                self.quota_record = self.propose_own(RaftCommand::Records(vec![(name, Some(value))]));
            }
        } else if now >= self.next_own_read {
            self.next_own_read = now + self.core.config.timeout;
            self.pending.next += 1;
            self.core.read(self.pending.next);
        }
    }

    /// Proposes a compaction if the history exceeds its limit, and returns whether it did. Followers do so too, since
    /// they may have less memory than the leader.
    fn limit_history(&mut self) -> bool {
        self.core.history_limit = self.store.history_limit();
        if !self.core.is_swept() || self.compaction.is_pending() {
            return false;
        }
        let Some(revision) = self.store.compaction_for_size() else { return false };
        self.compaction = self.propose_own(RaftCommand::Compact(revision));
        true
    }

    fn propose_own(&mut self, command: RaftCommand) -> OwnProposal {
        let (caller, result) = oneshot::channel();
        self.handle_inputs(std::iter::once(RaftInput::Propose(command, caller)));
        OwnProposal { last: Some((result, Instant::now() + self.core.config.timeout)) }
    }

    fn handle_inputs(&mut self, inputs: impl Iterator<Item = RaftInput>) {
        let core = &mut self.core;
        let pending = &mut self.pending;
        self.store.with_state(|state| {
            let now = Instant::now();
            for input in inputs {
                pending.next += 1;
                match input {
                    RaftInput::Frame(frame) => core.step(frame, state, now),
                    RaftInput::Propose(command, caller) => {
                        pending.proposals.insert(pending.next, caller);
                        core.propose(pending.next, &command, state, now);
                    }
                    RaftInput::Read(caller) => {
                        pending.reads.insert(pending.next, caller);
                        core.read(pending.next);
                    }
                    RaftInput::TransferLeader(to) => core.transfer_leader(to),
                    RaftInput::Defragment(caller) => {
                        pending.flushes = FLUSHES_BEFORE_DEFRAGMENT;
                        pending.defragments.push(caller);
                    }
                    RaftInput::Removed(peer) => {
                        core.report_removal(peer);
                        if let Some(command) = peer.and_then(|peer| remove_forced_peer(core, peer)) {
                            core.propose(pending.next, &command, state, now);
                            // Nobody waits for the result.
                            core.cancel(pending.next);
                        }
                    }
                }
            }
        });
    }

    /// Polls the state machine and executes its work until none is left, then publishes the Raft status.
    async fn process_work(&mut self) -> Result<()> {
        loop {
            let core = &mut self.core;
            let work = self.store.with_state(|state| core.poll(state, Instant::now()))?;
            let Some(work) = work else { break };
            self.execute(work).await?;
        }

        let status = self.core.status();
        if *self.status.borrow() != status {
            if self.status.borrow().members != status.members {
                self.transport.members(&status.members);
            }
            for change in status.changes_since(&self.status.borrow()) {
                tracing::info!("{change}");
            }
            self.status.send_replace(status);
        }
        Ok(())
    }

    async fn execute(&mut self, work: RaftDriverActions) -> Result<()> {
        self.send(work.send);
        for (number, answer) in work.results {
            if let Some(caller) = self.pending.proposals.remove(&number) {
                // Ignore a failed send of the result: the caller may have stopped waiting.
                let _ = caller.send(answer);
            }
        }
        if !self.has_caught_up && !work.reads.is_empty() {
            self.has_caught_up = true;
            self.store.fit_quota_to_group(self.core.members().all.keys().copied());
        }
        for token in work.reads {
            if let Some(caller) = self.pending.reads.remove(&token) {
                let _ = caller.send(Ok(()));
            }
        }

        self.commit(work.batch).await?;
        self.send(work.send_after_sync);
        if let Some(ready) = work.ready {
            self.core.persisted(ready);
        }
        Ok(())
    }

    /// Commits a batch to disk. While space, memory or descriptors are short, the member rejects requests, sends nothing
    /// and tries again, so that its peers go on without it.
    async fn commit(&mut self, batch: Batch) -> Result<()> {
        if batch.is_empty() {
            return Ok(());
        }

        let batch = Arc::new(batch);
        let mut is_stalled = false;
        while let Err(error) = self.try_commit(batch.clone()).await {
            if !self.engine.as_ref().is_some_and(|engine| engine.can_retry_commit()) {
                self.store.clear_failure();
                return Err(error);
            }
            if !is_stalled {
                is_stalled = true;
                tracing::error!(%error, "commit failed, rejecting requests until it succeeds");
                self.store.fail(error.clone());
                // Watches that require a leader end, so that their clients move to a member that still gets events.
                self.status.send_modify(|status| status.leader = None);
            }

            let pause = tokio::time::sleep(self.core.config.tick);
            if self.stop.run_until_cancelled(pause).await.is_none() {
                return Err(error);
            }
        }

        if is_stalled {
            tracing::info!("commit succeeded, accepting requests again");
            self.store.clear_failure();
        }
        Ok(())
    }

    /// Commits inline if that is fast, and otherwise on the disk thread. Inputs that arrive meanwhile are batched
    /// afterwards.
    async fn try_commit(&mut self, batch: Arc<Batch>) -> Result<()> {
        let is_small = batch.bytes() <= MAX_INLINE_BATCH_BYTES;
        // The engine is not put back if it panics, because its contents are then unknown.
        let mut engine = self.engine.take().ok_or_else(Error::closed)?;
        let commit = move || {
            let start = Instant::now();
            let outcome = engine.commit(&batch);
            (start.elapsed(), engine, outcome)
        };
        // Do not block the runtime's only worker thread, which has messages to deliver.
        let done = if is_small && self.pace.allows_inline(2) {
            std::panic::catch_unwind(AssertUnwindSafe(commit)).map_err(|_| Error::closed())
        } else {
            self.disk_thread.run(commit).await
        };
        let (elapsed, engine, outcome) = done?;
        self.pace.record(elapsed);
        self.gauges.disk_bytes.store(engine.disk_bytes(), Ordering::Relaxed);
        self.store.set_disk_room(engine.room());
        self.engine = Some(engine);
        outcome.map_err(Error::storage)
    }

    /// Runs one defragmentation step, if a defragmentation was requested.
    async fn defragment_step(&mut self) -> Result<()> {
        if self.pending.defragments.is_empty() {
            return Ok(());
        }
        if let Some(left) = self.pending.flushes.checked_sub(1) {
            // Freeing compacted revisions queues further deletes, so the count starts over until that is done.
            self.pending.flushes = if self.core.is_sweeping() { FLUSHES_BEFORE_DEFRAGMENT } else { left };
            self.core.flush_and_truncate();
            return Ok(());
        }
        let mut engine = self.engine.take().ok_or_else(Error::closed)?;
        let (more, engine) = self.disk_thread.run(move || (engine.defragment(), engine)).await?;
        let can_retry_commit = engine.can_retry_commit();
        self.gauges.disk_bytes.store(engine.disk_bytes(), Ordering::Relaxed);
        self.engine = Some(engine);

        let outcome = match more.map_err(Error::storage) {
            // The engine has more steps to take, so the callers keep waiting.
            Ok(true) => return Ok(()),
            Ok(false) => Ok(()),
            // An engine that can still commit fails only the defragmentation. Any other stops the member.
            Err(error) if can_retry_commit => Err(error),
            Err(error) => return Err(error),
        };
        for caller in self.pending.defragments.drain(..) {
            // Ignore a failed send of the result: the caller may have stopped waiting.
            let _ = caller.send(outcome.clone());
        }
        Ok(())
    }

    fn send(&self, frames: Vec<OutgoingFrame>) {
        for OutgoingFrame { to, frame, is_snapshot_chunk } in frames {
            if is_snapshot_chunk {
                self.transport.send_part(to, frame);
            } else {
                self.transport.send(to, frame);
            }
        }
    }
}

/// Returns a Raft command that removes a peer which claims that this leader was removed. If the claim is
/// true, the command never commits. If it commits, that peer has left the group and must not be trusted while
/// the leader is down.
fn remove_forced_peer(core: &RaftCore, peer: u64) -> Option<RaftCommand> {
    if !core.is_leader() || !core.members().all.contains_key(&peer) {
        return None;
    }
    tracing::error!(
        member = %format_args!("{peer:x}"),
        "a member says that the leader was removed, as it does after a forced new cluster: removing that member"
    );
    Some(RaftCommand::Members(vec![MemberChange::Remove(peer)]))
}
