//! Runs a simulated member as the Raft driver runs a real one: its start, crash, inputs, disk syncs and reads.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use super::{MemberProcess, SimEvent, SimInput, Simulation};
use crate::internal::simulation::clients::RequestId;
use crate::internal::simulation::disk::HARD_STATE_KEY;
use crate::internal::simulation::network::Delivery;
use crate::internal::simulation::rule::{Invariant, InvariantResult};
use crate::mvcc::RangeScan;
use crate::raft::core::{OutgoingFrame, RaftCore, RaftDriverActions};
use crate::raft::mutation::Mutation;
use crate::raft::{BootstrapMode, CommandResult, RaftConfig, ReadMode};
use crate::{Config, RangeRequest};

/// More steps than this without time advancing indicate a livelock.
const MAX_STEPS: usize = 10_000;
/// The time between a process's ticks. Its spread simulates clock drift.
const TICK_INTERVAL_MS: Range<u64> = 8..13;
/// The time from a crash to the restart, for a member that returns during the election.
const SHORT_DOWNTIME_MS: Range<u64> = 5..55;
/// The time from a crash to the restart, for a member that may return long after the election.
const LONG_DOWNTIME_MS: Range<u64> = 5..1505;
/// The duration of a normal disk sync.
const SYNC_MS: Range<u64> = 1..9;
/// One in this many disk syncs is slow.
const SLOW_SYNC_ONE_IN: u8 = 30;
const SLOW_SYNC_MS: u64 = 150;
/// A watcher moves to a random member once in this many times that a member becomes idle.
const WATCHER_MOVE_ONE_IN: u8 = 64;

impl Simulation {
    fn config(&self, id: u64) -> RaftConfig {
        let members = self.settings.members;
        let mut config = RaftConfig::member(id, members);
        if id > members {
            config.bootstrap = BootstrapMode::Join;
        }
        config.heartbeat_ticks = 2;

        // With limits this small, even a short run truncates the log and sends snapshots.
        config.max_message_bytes = 600;
        config.keep_entries = 12;
        config.chunk_bytes = 400;
        if self.settings.interrupt_snapshots {
            config.keep_entries = 3;
            config.chunk_bytes = 60;
        }

        if self.settings.lease_reads {
            // Ticks take 8 to 12 ms of simulated time, so the fastest clock runs 25% fast.
            config.tick = Duration::from_millis(10);
            config.reads = ReadMode::Lease { drift_percent: 25 };
        }
        config.store = Config { seed: Some(self.seed), ..Config::default() };
        config
    }

    /// Starts a member's process from its existing disk.
    pub(super) fn start(&mut self, id: u64) -> InvariantResult {
        let config = self.config(id);
        let nonce = self.rng.u64(..);
        let now = self.clock();
        let node = self.nodes.entry(id).or_default();
        if node.process.is_some() || node.wiped || node.removed {
            return Ok(());
        }

        let (mut core, state) = RaftCore::load(&node.disk, config, nonce, now).map_err(|error| {
            Invariant::Starts.violation(format!("member {id} does not start on its own disk: {error}"))
        })?;
        self.invariants.check_same_state(id, &core, &state)?;

        if let Some(mutation) = self.settings.mutation {
            core.mutate(mutation);
        }
        node.disk.inject_fault(self.settings.mutation);

        node.incarnation += 1;
        node.paused = false;
        node.observed.restart();
        let incarnation = node.incarnation;
        let tick_interval = self.rng.u64(TICK_INTERVAL_MS);
        node.process = Some(MemberProcess {
            core,
            state,
            inbox: VecDeque::new(),
            syncing: None,
            last_request_number: 0,
            tick_interval,
        });

        self.log(|| format!("member {id} starts"));
        self.schedule(self.now + tick_interval, SimEvent::Tick { id, incarnation });
        self.drive(id)
    }

    /// Crashes a member's process and schedules its restart.
    pub(in crate::internal::simulation) fn crash(&mut self, id: u64) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if node.process.is_none() {
            return;
        }

        node.process = None;
        node.disk.crash(&mut self.rng);
        self.report.crashes += 1;
        self.clients.abandon_requests_to(id);
        self.log(|| format!("member {id} crashes"));

        let downtime = if self.rng.bool() { SHORT_DOWNTIME_MS } else { LONG_DOWNTIME_MS };
        let restart_at = self.now + self.rng.u64(downtime);
        self.schedule(restart_at, SimEvent::Restart(id));
    }

    pub(super) fn tick(&mut self, id: u64, incarnation: u64) -> InvariantResult {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.incarnation == incarnation) else {
            return Ok(());
        };
        let Some(process) = &mut node.process else { return Ok(()) };

        // A paused process does not catch up on missed ticks.
        if !node.paused && !process.inbox.iter().any(|input| matches!(input, SimInput::Tick)) {
            process.inbox.push_back(SimInput::Tick);
        }

        let next = self.now + process.tick_interval;
        self.schedule(next, SimEvent::Tick { id, incarnation });
        self.drive(id)
    }

    pub(super) fn drive_all(&mut self) -> InvariantResult {
        for id in self.member_ids() {
            self.drive(id)?;
        }
        Ok(())
    }

    /// Runs a member until it is idle or waiting for a disk sync.
    pub(super) fn drive(&mut self, id: u64) -> InvariantResult {
        let now = self.clock();
        for _ in 0..MAX_STEPS {
            let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
            let Some(process) = &mut node.process else { return Ok(()) };
            if node.paused || process.syncing.is_some() {
                return Ok(());
            }

            process.take_inputs(now);
            let work = match process.core.poll(&mut process.state, now) {
                Ok(Some(work)) => work,
                Ok(None) => return self.on_idle(id),
                Err(error) => return Invariant::Runs.broken(format!("member {id} stops: {error}")),
            };
            self.invariants.check(id, &process.core, &process.state, &mut node.observed, &work.appended)?;
            self.execute(id, work)?;
        }
        Invariant::Runs.broken(format!("member {id} does not come to rest"))
    }

    fn on_idle(&mut self, id: u64) -> InvariantResult {
        self.check_read_leases()?;
        self.serve_watchers(id)?;
        self.stop_if_removed(id);
        Ok(())
    }

    fn check_read_leases(&self) -> InvariantResult {
        let now = self.clock();
        for (id, node) in &self.nodes {
            if let Some(process) = &node.process
                && let Some(term) = process.core.read_lease_term(now)
            {
                self.invariants.check_read_lease_holder(*id, term)?;
            }
        }
        Ok(())
    }

    /// Carries out the actions that need no disk sync, and starts the sync that the others wait for.
    fn execute(&mut self, id: u64, mut work: RaftDriverActions) -> InvariantResult {
        let Some(node) = self.nodes.get(&id) else { return Ok(()) };
        let incarnation = node.incarnation;
        if work.replaced {
            self.report.snapshots += 1;
        }

        self.send(id, mem::take(&mut work.send));
        for (number, answer) in mem::take(&mut work.results) {
            if matches!(answer, Ok(CommandResult::Members)) {
                self.report.changes += 1;
            }
            self.clients.record_response(RequestId { member: id, incarnation, number }, answer, self.now);
        }
        for number in mem::take(&mut work.reads) {
            self.serve_read(RequestId { member: id, incarnation, number });
        }
        if self.settings.mutation == Some(Mutation::AckBeforePersist) {
            self.send(id, mem::take(&mut work.send_after_sync));
        }

        if work.batch.is_empty() {
            self.finish_work(id, work);
            return Ok(());
        }

        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        node.disk.begin(&work.batch)?;
        if let Some(process) = &mut node.process {
            process.syncing = Some(work);
        }
        let stall = if self.rng.u8(..SLOW_SYNC_ONE_IN) == 0 { SLOW_SYNC_MS } else { 0 };
        let synced_at = self.now + stall + self.rng.u64(SYNC_MS);
        self.schedule(synced_at, SimEvent::Synced { id, incarnation });
        Ok(())
    }

    /// Tells the member that a batch of disk writes is durable, and sends the frames that waited for that sync.
    fn finish_work(&mut self, id: u64, work: RaftDriverActions) {
        self.send(id, work.send_after_sync);
        if let Some(process) = self.process_mut(id)
            && let Some(ready) = work.ready
        {
            process.core.persisted(ready);
        }
    }

    /// Ends a member's disk sync, which may succeed, fail, or be interrupted by a crash.
    pub(super) fn synced(&mut self, id: u64, incarnation: u64) -> InvariantResult {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.incarnation == incarnation) else {
            return Ok(());
        };
        let Some(process) = &mut node.process else { return Ok(()) };
        let Some(work) = process.syncing.take() else { return Ok(()) };
        let fails = node.fail_next_sync || node.full_until > self.now;
        node.fail_next_sync = false;

        // Half of the interrupted installs crash before the batch is durable, and the others right after.
        let is_interrupted = self.should_interrupt_install(id, &work);
        if is_interrupted && self.rng.bool() {
            self.crash(id);
            return Ok(());
        }

        // A failed sync stops the member, because the disk's contents are unknown until they are reloaded.
        if fails && self.settings.mutation != Some(Mutation::IgnoreFailedSync) {
            self.log(|| format!("member {id}: a sync fails"));
            self.crash(id);
            return Ok(());
        }

        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        if fails {
            node.disk.discard_pending();
        }
        node.disk.sync();

        // The disk writes of a snapshot install do not persist the Raft term.
        let persists_term = work.batch.iter().any(|(key, value)| key == HARD_STATE_KEY && value.is_some());
        if persists_term && let Some(process) = &node.process {
            node.observed.durable_term = process.core.hard_state().term;
        }

        if is_interrupted {
            self.crash(id);
            return Ok(());
        }
        self.finish_work(id, work);
        self.drive(id)
    }

    fn send(&mut self, from: u64, frames: Vec<OutgoingFrame>) {
        for OutgoingFrame { to, frame, is_snapshot_chunk: _ } in frames {
            for Delivery { delay, frame } in self.network.send(from, to, &frame, &mut self.rng) {
                self.schedule(self.now + delay, SimEvent::Frame { to, frame });
            }
        }
    }

    /// Answers a client's read from the member's current state. A read that fails gets no answer.
    fn serve_read(&mut self, request_id: RequestId) {
        let Some(key) = self.clients.key_of(request_id) else { return };
        let Some(process) = self.process(request_id.member) else { return };

        let visible = process.state.visible();
        let Ok(mut scan) = RangeScan::new(&process.state, RangeRequest::key(key), visible) else { return };
        if scan.step(&process.state, usize::MAX).is_ok() {
            let kv = scan.finish().kvs.pop();
            self.clients.record_read(request_id, visible, kv, self.now);
        }
    }

    fn serve_watchers(&mut self, id: u64) -> InvariantResult {
        let Some(node) = self.nodes.get(&id) else { return Ok(()) };
        let Some(process) = &node.process else { return Ok(()) };
        for watcher in &mut self.watchers {
            if watcher.member == id {
                watcher.pull(&process.state)?;
            }
            if self.rng.u8(..WATCHER_MOVE_ONE_IN) == 0 {
                watcher.member = self.rng.u64(1..=self.max_member_id);
            }
        }
        Ok(())
    }

    fn stop_if_removed(&mut self, id: u64) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let Some(process) = &node.process else { return };
        if process.core.is_removed() && process.syncing.is_none() {
            node.removed = true;
            node.process = None;
            self.clients.abandon_requests_to(id);
            self.log(|| format!("member {id} was removed"));
        }
    }
}

impl MemberProcess {
    fn take_inputs(&mut self, now: Instant) {
        let core = &mut self.core;
        let state = &mut self.state;
        for input in self.inbox.drain(..) {
            match input {
                SimInput::Tick => core.tick(state, now),
                SimInput::Frame(frame) => core.step(frame, state, now),
                SimInput::Read(number) => core.read(number),
                SimInput::Propose(number, command) => core.propose(number, &command, state, now),
                SimInput::Transfer(to) => core.transfer_leader(to),
            }
        }
    }
}
