//! The sans-I/O state machine of one Raft member: its log, its role in the group, and the application of the
//! log to the store. It has no clock or randomness of its own. A driver feeds it time, messages and requests,
//! and carries out what [`RaftCore::poll`] returns.
//!
//! Ordering is essential: [`RaftDriverActions::batch`] must be durable before [`RaftDriverActions::send_after_sync`] is sent
//! and before [`RaftCore::persisted`] is called, and no input may be fed between `poll` and `persisted`.
//! Commands are applied and become visible once committed. Their effects on the store are persisted with a
//! later batch, because the log can replay them until then. Each batch is thus a single sync for entries,
//! votes and state.

pub(super) mod apply;
mod inputs;
mod install;
mod leader_removal;
mod read_index;
mod removal;
mod ticks;

use std::collections::BTreeSet;

use bytes::Bytes;
use raft::prelude::{Entry, HardState, Message, MessageType, RawNode, Ready};
use raft::{LightReady, StateRole};
use tokio::time::Instant;

use self::inputs::{PendingProposals, UnappendedLogEntry};
use self::install::{InterruptedInstallKeys, SnapshotInstall};
use self::leader_removal::LeaderRemoval;
pub(super) use self::leader_removal::member_removed_error;
use self::removal::MemberRemovalNotices;
use super::command::CommandResult;
use super::dedup_window::ProposalDedupWindow;
use super::log::MemoryLog;
use super::members::Membership;
use super::read_lease::ReadLease;
use super::reads::PendingReads;
use super::record::{self, AppliedState, LogPosition, PersistedRaftState};
use super::transfer::SnapshotTransfers;
use super::wire::PeerFrame;
use super::{BootstrapMode, RaftConfig, RaftStatus, Role, trace};
use crate::engine::{Batch, Engine};
use crate::mvcc::MvccState;
use crate::{Error, Result};

/// The number of compacted revisions freed per step.
const SWEEP_BUDGET: usize = 1024;
/// The number of applied entries whose effects may wait to be persisted with another batch.
const MAX_UNPERSISTED_APPLIED: u64 = 1024;

/// The sans-I/O state machine of one Raft member.
pub(crate) struct RaftCore {
    pub(super) id: u64,
    /// Identifies this run of the member's process.
    pub(super) nonce: u64,
    pub(super) config: RaftConfig,
    node: RawNode<MemoryLog>,
    /// The Raft term at startup.
    boot_term: u64,
    /// Whether the member's identity and bootstrap state have yet to be persisted.
    needs_bootstrap: bool,
    /// The applied index that has been persisted.
    persisted_applied: u64,
    /// The committed entries and messages (the `raft` crate's `LightReady`) that resulted from persisting the
    /// last batch.
    light_ready: Option<LightReady>,
    /// The term in which this member was last initialized as leader.
    leading_term: Option<u64>,
    proposals: PendingProposals,
    /// Proposals that will be appended to the log as one batch.
    staged: Vec<UnappendedLogEntry>,
    window: ProposalDedupWindow,
    reads: PendingReads,
    lease: ReadLease,
    transfers: SnapshotTransfers,
    /// The number of snapshots started since the process started, used to generate their IDs.
    snapshots: u64,
    /// The snapshot installation in progress.
    install: Option<SnapshotInstall>,
    /// The keys left over from a snapshot installation that a crash interrupted.
    stale_keys: InterruptedInstallKeys,
    /// The log position up to which this member lost its data in an interrupted snapshot installation.
    lost: Option<LogPosition>,
    outbox: Vec<OutgoingFrame>,
    results: Vec<(u64, Result<CommandResult>)>,
    released_reads: Vec<u64>,
    expiring: BTreeSet<i64>,
    /// The time of the last lease checkpoint.
    last_checkpoint: Instant,
    sweeping: bool,
    /// The size at which the driver has the history compacted. It also limits the retained entries.
    pub(super) history_limit: u64,
    /// Whether to persist the applied state even if nothing else needs a sync.
    flush: bool,
    /// Whether the next batch drops all applied entries, instead of retaining some for lagging followers.
    drop_applied: bool,
    idle_ticks: usize,
    removal_reports: MemberRemovalNotices,
    /// Whether this member has concluded from its peers' responses that it was removed from the cluster.
    removal_reported: bool,
    /// The state of a removed leader that still has to announce the commit of its removal.
    leader_removal: Option<LeaderRemoval>,
    #[cfg(any(test, feature = "testing"))]
    mutation: Option<crate::raft::mutation::Mutation>,
}

/// An encoded frame and its destination member.
#[derive(Debug, Clone)]
pub(crate) struct OutgoingFrame {
    pub(crate) to: u64,
    pub(crate) frame: Bytes,
    /// Whether the frame is a snapshot chunk.
    pub(crate) is_snapshot_chunk: bool,
}

/// The actions that the driver must carry out, in field order.
#[derive(Debug, Default)]
pub(crate) struct RaftDriverActions {
    /// Messages that may be sent immediately.
    pub(crate) send: Vec<OutgoingFrame>,
    /// The results of applied commands, by request number.
    pub(crate) results: Vec<(u64, Result<CommandResult>)>,
    /// The tokens of the linearizable reads that may be served from the local store.
    pub(crate) reads: Vec<u64>,
    /// Whether a snapshot replaced the whole state.
    pub(crate) replaced: bool,
    /// The indexes of the entries appended to the log.
    pub(crate) appended: std::ops::Range<u64>,
    /// The writes to persist with one sync, if any.
    pub(crate) batch: Batch,
    /// Messages that must not be sent until `batch` is durable.
    pub(crate) send_after_sync: Vec<OutgoingFrame>,
    /// The `Ready` to pass to [`RaftCore::persisted`] once `batch` is durable.
    pub(crate) ready: Option<Ready>,
}

impl RaftCore {
    /// Loads the member and its MVCC state from `engine`, or bootstraps a new one. `nonce` must never have
    /// been used by this member before.
    pub(crate) fn load(
        engine: &dyn Engine,
        config: RaftConfig,
        nonce: u64,
        now: Instant,
    ) -> Result<(Self, MvccState)> {
        config.validate()?;
        let mut loaded = record::load(engine)?;
        let fresh = loaded.identity.is_none();
        bootstrap_or_verify(&mut loaded, &config)?;
        let lost = loaded.lost;
        let (state, stale_keys) = if loaded.interrupted_install.is_some() {
            (install::empty_state(now)?, record::stale_keys(engine)?)
        } else {
            (MvccState::load_prefixes(engine, &record::STORE_PREFIXES, now)?, InterruptedInstallKeys::new())
        };
        let lease = ReadLease::new(&config, fresh);
        let boot_term = loaded.hard_state.term;
        let durable = loaded.applied.position.index;
        let node = RawNode::new(&raft_config(&config, durable), MemoryLog::new(loaded), &trace::logger())
            .map_err(|error| Error::corrupt(error.to_string()))?;
        let mut core = Self {
            id: config.id,
            nonce,
            config,
            node,
            boot_term,
            needs_bootstrap: fresh,
            persisted_applied: durable,
            light_ready: None,
            leading_term: None,
            proposals: PendingProposals::default(),
            staged: Vec::new(),
            window: ProposalDedupWindow::default(),
            reads: PendingReads::default(),
            lease,
            transfers: SnapshotTransfers::default(),
            snapshots: 0,
            install: None,
            stale_keys,
            lost,
            outbox: Vec::new(),
            results: Vec::new(),
            released_reads: Vec::new(),
            expiring: BTreeSet::new(),
            last_checkpoint: now,
            sweeping: true,
            history_limit: u64::MAX,
            flush: false,
            drop_applied: false,
            idle_ticks: 0,
            removal_reports: MemberRemovalNotices::default(),
            removal_reported: false,
            leader_removal: None,
            #[cfg(any(test, feature = "testing"))]
            mutation: None,
        };
        core.set_election_timeout();
        core.campaign_if_sole_voter();
        Ok((core, state))
    }

    /// Campaigns immediately if this member is the only voter.
    fn campaign_if_sole_voter(&mut self) {
        if self.node.raft.promotable() && self.node.raft.prs().is_singleton() {
            // If this fails, the election timeout starts a campaign later.
            let _ = self.node.campaign();
        }
    }

    /// Returns the next work for the driver, or `None` if idle. An error means that the member must stop.
    pub(crate) fn poll(&mut self, state: &mut MvccState, now: Instant) -> Result<Option<RaftDriverActions>> {
        if self.has_left() {
            let mut work = RaftDriverActions::default();
            self.drain_outputs(&mut work);
            let is_idle = work.send.is_empty() && work.results.is_empty() && work.reads.is_empty();
            return Ok(if is_idle { None } else { Some(work) });
        }

        self.append_staged();
        self.handle_leader_change(state, now);
        self.sweep(state);
        self.request_read_index(now);

        // The results of the previous batch are processed before a snapshot is installed, which replaces the
        // state that they apply to.
        let mut work = RaftDriverActions::default();
        if let Some(mut light) = self.light_ready.take() {
            let is_snapshot_next = self.has_pending_snapshot();
            self.apply(light.take_committed_entries(), state, now)?;
            self.emit(light.take_messages(), state, &mut work.send);
            if is_snapshot_next {
                self.advance_apply();
                self.drain_outputs(&mut work);
                return Ok(Some(work));
            }
        } else if let Some(install) = self.poll_install(state) {
            return Ok(Some(install));
        } else if self.is_idle(state) {
            return Ok(None);
        }

        let mut must_sync = self.needs_bootstrap || self.wants_flush(state);
        if self.node.has_ready() {
            let mut ready = self.node.ready();
            must_sync |= ready.must_sync() || !ready.entries().is_empty();
            self.process_ready(&mut ready, state, now, &mut work)?;
            work.ready = Some(ready);
        } else {
            self.advance_apply();
        }

        if must_sync {
            self.persist(state, &mut work.batch);
        }
        self.drain_outputs(&mut work);
        Ok(Some(work))
    }

    /// Handles everything in a `Ready`, in the order that the `raft` crate requires, and adds the resulting I/O
    /// to `work`.
    fn process_ready(
        &mut self,
        ready: &mut Ready,
        state: &mut MvccState,
        now: Instant,
        work: &mut RaftDriverActions,
    ) -> Result<()> {
        if !ready.snapshot().is_empty() {
            self.finish_install(ready, state, &mut work.batch)?;
            work.replaced = true;
        }

        let appended = ready.take_entries();
        self.append(&appended, &mut work.batch);
        if let (Some(first), Some(last)) = (appended.first(), appended.last()) {
            work.appended = first.index..last.index + 1;
        }

        let committed = self.take_committed_entries(ready, &appended);
        self.apply(committed, state, now)?;
        for read in ready.take_read_states() {
            self.handle_read_state(&read);
        }

        self.emit(ready.take_messages(), state, &mut work.send);
        self.emit(ready.take_persisted_messages(), state, &mut work.send_after_sync);
        Ok(())
    }

    /// Reports that the batch of a [`RaftDriverActions`] is durable.
    pub(crate) fn persisted(&mut self, ready: Ready) {
        if self.has_left() {
            // A removed leader is no longer in the `raft` crate's progress tracker, so `advance_append` must
            // not be called.
            return;
        }
        let light = self.node.advance_append(ready);
        self.advance_apply();
        self.set_election_timeout();
        if light.commit_index().is_some()
            || !light.messages().is_empty()
            || !light.committed_entries().is_empty()
        {
            self.light_ready = Some(light);
        }
    }

    fn advance_apply(&mut self) {
        let log = &self.node.raft.raft_log;
        let applied = self.applied().index.min(log.committed).min(log.persisted);
        self.node.advance_apply_to(applied);
    }

    fn is_idle(&self, state: &MvccState) -> bool {
        !self.node.has_ready()
            && self.outbox.is_empty()
            && self.results.is_empty()
            && self.released_reads.is_empty()
            && !self.needs_bootstrap
            && !self.wants_flush(state)
    }

    /// Persists the applied state with the next batch and drops the applied log entries, which still hold
    /// values that compaction has removed from the store.
    pub(crate) fn flush_and_truncate(&mut self) {
        self.flush = true;
        self.drop_applied = true;
    }

    /// Whether compacted revisions are being freed, and neither a snapshot nor this member's removal blocks that.
    pub(crate) fn is_sweeping(&self) -> bool {
        self.sweeping && self.transfers.is_empty() && self.install.is_none() && !self.has_left()
    }

    /// Whether all compacted revisions have been freed.
    pub(super) fn is_swept(&self) -> bool {
        !self.sweeping
    }

    fn wants_flush(&self, state: &MvccState) -> bool {
        let behind = self.applied().index - self.persisted_applied;
        let sweep = self.sweeping && state.has_changes();
        let is_due = self.flush || sweep || behind > MAX_UNPERSISTED_APPLIED;
        self.drop_applied || ((behind > 0 || state.has_changes()) && is_due)
    }

    /// Appends entries to the log and to `batch`, deleting any conflicting entries.
    fn append(&mut self, entries: &[Entry], batch: &mut Batch) {
        for dropped in self.node.mut_store().append(entries) {
            record::delete_entry(batch, dropped);
        }
        for entry in entries {
            record::put_entry(batch, entry);
        }
    }

    /// Adds the hard state, the applied state and any log truncation to `batch`, so that they share its sync.
    fn persist(&mut self, state: &mut MvccState, batch: &mut Batch) {
        if std::mem::take(&mut self.needs_bootstrap) {
            record::put_identity(batch, self.config.cluster, self.id);
            record::put_truncated(batch, self.node.store().truncated());
        }

        let hard = self.node.raft.hard_state();
        record::put_hard_state(batch, &hard);
        self.persist_lost_position(batch);

        let log = self.node.mut_store();
        log.hard_state = hard;
        record::put_applied(batch, &log.applied);
        self.persisted_applied = log.applied.position.index;

        let keep = if self.drop_applied { 0 } else { self.config.keep_entries };
        let keep_bytes = self.config.keep_bytes.min(self.history_limit);
        let dropped = log.truncate(self.persisted_applied, keep, keep_bytes);
        if !dropped.is_empty() {
            record::put_truncated(batch, log.truncated());
        }
        for index in dropped {
            record::delete_entry(batch, index);
        }

        apply::put_changes(state, batch);
        self.drop_applied = false;
        self.flush = false;
        self.idle_ticks = 0;
    }

    /// Frees compacted revisions, once all changes have been handed out for persisting and no snapshot is
    /// reading the state.
    fn sweep(&mut self, state: &mut MvccState) {
        if self.is_sweeping() && !state.has_changes() {
            self.sweeping = !state.sweep(SWEEP_BUDGET);
        }
    }

    fn drain_outputs(&mut self, work: &mut RaftDriverActions) {
        work.send.append(&mut self.outbox);
        work.results.append(&mut self.results);
        work.reads.append(&mut self.released_reads);
        let applied = self.applied().index;
        work.reads.extend(self.reads.release(applied));
    }

    /// Encodes messages of the `raft` crate as frames. A snapshot message gets its data, index and term here.
    fn emit(&mut self, messages: Vec<Message>, state: &MvccState, out: &mut Vec<OutgoingFrame>) {
        for mut message in messages {
            let to = message.to;
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.start_snapshot(&mut message, state, out);
                continue;
            }
            match protobuf::Message::write_to_bytes(&message) {
                Ok(bytes) => out.push(self.outgoing(to, &PeerFrame::Raft(bytes.into()))),
                Err(error) => tracing::error!(%error, "failed to encode Raft message"),
            }
        }
    }

    fn start_snapshot(&mut self, message: &mut Message, state: &MvccState, out: &mut Vec<OutgoingFrame>) {
        let applied = self.node.store().applied.clone();
        let metadata = message.mut_snapshot().mut_metadata();
        metadata.index = applied.position.index;
        metadata.term = applied.position.term;
        metadata.set_conf_state(applied.conf.clone());
        self.snapshots += 1;
        let id = self.nonce.wrapping_add(self.snapshots);
        let frames = self.transfers.start(id, message, state, &applied, self.config.chunk_bytes);
        out.extend(frames.iter().map(|frame| self.outgoing(message.to, frame)));
    }

    fn outgoing(&self, to: u64, frame: &PeerFrame) -> OutgoingFrame {
        let is_snapshot_chunk = matches!(frame, PeerFrame::Chunk { .. });
        OutgoingFrame { to, frame: frame.encode(self.config.cluster, self.id), is_snapshot_chunk }
    }

    fn applied(&self) -> LogPosition {
        self.node.store().applied.position
    }

    pub(super) fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Derives the randomized election timeout from the seed, term and member ID, instead of the `raft`
    /// crate's own RNG.
    fn set_election_timeout(&mut self) {
        let ticks = self.config.election_ticks;
        let seed = self.config.store.seed.unwrap_or(self.nonce);
        let mut rng = fastrand::Rng::with_seed(seed ^ self.node.raft.term.rotate_left(32) ^ self.id);
        self.node.raft.set_randomized_election_timeout(rng.usize(ticks..2 * ticks));
    }

    pub(crate) fn members(&self) -> &Membership {
        &self.node.store().applied.members
    }

    /// Whether this member was removed from its group and has finished announcing that.
    pub(crate) fn is_removed(&self) -> bool {
        self.removal_reported || (self.is_fully_removed(self.id) && self.leader_removal.is_none())
    }

    /// Whether a member was removed and its vote is no longer needed. The vote is needed until joint
    /// consensus ends.
    fn is_fully_removed(&self, id: u64) -> bool {
        let applied = &self.node.store().applied;
        applied.members.removed.contains(&id) && !applied.conf.voters_outgoing.contains(&id)
    }

    pub(crate) fn status(&self) -> RaftStatus {
        let raft = &self.node.raft;
        let role = match raft.state {
            StateRole::Leader => Role::Leader,
            StateRole::Follower if self.members().all.get(&self.id).is_none_or(|m| m.learner) => {
                Role::Learner
            }
            StateRole::Follower => Role::Follower,
            StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
        };

        let mut removed: Vec<u64> =
            self.members().removed.iter().copied().filter(|id| self.is_fully_removed(*id)).collect();
        // A member that learns of its removal from its peers never applies the change.
        if self.removal_reported && !self.is_fully_removed(self.id) {
            removed.push(self.id);
        }

        RaftStatus {
            id: self.id,
            leader: if raft.leader_id == raft::INVALID_ID { None } else { Some(raft.leader_id) },
            role,
            term: raft.term,
            committed: raft.raft_log.committed,
            applied: self.applied().index,
            removed,
            members: self.members().all.values().cloned().collect(),
        }
    }
}

/// Bootstraps an empty disk, or verifies that the disk belongs to this member and cluster.
fn bootstrap_or_verify(loaded: &mut PersistedRaftState, config: &RaftConfig) -> Result<()> {
    match loaded.identity {
        None => bootstrap(loaded, &config.bootstrap),
        Some(identity) if identity == (config.cluster, config.id) => {}
        Some((cluster, id)) => {
            return Err(Error::ForeignData { owner: format!("member {id:x} of cluster {cluster:x}") });
        }
    }
    Ok(())
}

/// Bootstraps a new group as if all members had applied an empty first entry. A member that joins later
/// therefore always learns the membership from a snapshot.
fn bootstrap(loaded: &mut PersistedRaftState, start: &BootstrapMode) {
    let BootstrapMode::New(members) = start else { return };
    let first = LogPosition { index: 1, term: 1 };
    let members = Membership::new(members.iter().cloned());
    let (learners, voters): (Vec<_>, Vec<_>) = members.all.values().partition(|member| member.learner);
    let mut applied = AppliedState { position: first, ..AppliedState::default() };
    applied.conf.voters = voters.iter().map(|member| member.id).collect();
    applied.conf.learners = learners.iter().map(|member| member.id).collect();
    applied.members = members;
    loaded.applied = applied;
    loaded.truncated = first;
    loaded.hard_state = HardState { term: first.term, commit: first.index, ..HardState::default() };
}

fn raft_config(config: &RaftConfig, applied: u64) -> raft::Config {
    raft::Config {
        id: config.id,
        applied,
        election_tick: config.election_ticks,
        heartbeat_tick: config.heartbeat_ticks,
        max_size_per_msg: config.max_message_bytes,
        max_inflight_msgs: config.max_inflight,
        max_uncommitted_size: config.max_uncommitted_bytes,
        max_committed_size_per_ready: config.max_message_bytes.saturating_mul(16),
        check_quorum: true,
        pre_vote: true,
        // `batch_append` stays off: with it, raft 0.7 may add entries to a message that was meant to follow
        // others, and the follower then acknowledges entries that it lacks. Proposals are batched earlier
        // instead.
        ..raft::Config::default()
    }
}

impl std::fmt::Debug for RaftCore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftCore").field("status", &self.status()).finish_non_exhaustive()
    }
}

#[cfg(any(test, feature = "testing"))]
mod observe;
