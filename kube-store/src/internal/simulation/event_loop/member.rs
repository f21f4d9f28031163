//! Runs a simulated member as the Raft driver runs a real one: its start, crash, inputs, disk syncs and reads.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::{MemberProcess, SimEvent, SimInput, Simulation};
use crate::internal::simulation::rule::{Invariant, InvariantResult};
use crate::mvcc::RangeScan;
use crate::raft::core::{OutgoingFrame, RaftCore, RaftDriverActions};
use crate::raft::mutation::Mutation;
use crate::raft::{BootstrapMode, RaftConfig, ReadMode};
use crate::{Config, RangeRequest};

impl Simulation {
    fn config(&self, id: u64) -> RaftConfig {
        let members = self.settings.members;
        let mut config = RaftConfig::member(id, members);
        if id > members {
            config.bootstrap = BootstrapMode::Join;
        }
        config.heartbeat_ticks = 2;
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
        let refused = |error| {
            Invariant::Starts.violation(format!("member {id} does not start on its own disk: {error}"))
        };
        let (mut core, state) = RaftCore::load(&node.disk, config, nonce, now).map_err(refused)?;
        self.invariants.check_same_state(id, &core, &state)?;
        if let Some(mutation) = self.settings.mutation {
            core.mutate(mutation);
        }
        node.disk.inject_fault(self.settings.mutation);
        node.incarnation += 1;
        node.paused = false;
        node.observed.restart();
        let incarnation = node.incarnation;
        let tick = 8 + self.rng.u64(..5);
        let inbox = VecDeque::new();
        node.process =
            Some(MemberProcess { core, state, inbox, syncing: None, last_request_number: 0, tick });
        self.log(|| format!("member {id} starts"));
        self.schedule(self.now + tick, SimEvent::Tick(id, incarnation));
        self.drive(id)
    }

    /// Crashes a member's process and schedules its restart.
    pub(in crate::internal::simulation) fn crash(&mut self, id: u64) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if node.process.take().is_none() {
            return;
        }
        node.disk.crash(&mut self.rng);
        self.report.crashes += 1;
        self.clients.abandon_requests_to(id);
        self.log(|| format!("member {id} crashes"));
        // Some members restart during the election, and others long after it.
        let longest = if self.rng.bool() { 50 } else { 1500 };
        let back = self.now + 5 + self.rng.u64(..longest);
        self.schedule(back, SimEvent::Restart(id));
    }

    pub(super) fn tick(&mut self, id: u64, incarnation: u64) -> InvariantResult {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.incarnation == incarnation) else {
            return Ok(());
        };
        let Some(live) = &mut node.process else { return Ok(()) };
        let next = self.now + live.tick;
        // A paused process does not catch up on missed ticks.
        if !node.paused && !live.inbox.iter().any(|input| matches!(input, SimInput::Tick)) {
            live.inbox.push_back(SimInput::Tick);
        }
        self.schedule(next, SimEvent::Tick(id, incarnation));
        self.drive(id)
    }

    pub(super) fn drive_all(&mut self) -> InvariantResult {
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        ids.into_iter().try_for_each(|id| self.drive(id))
    }

    /// Runs a member until it is idle or waiting for a disk sync.
    pub(super) fn drive(&mut self, id: u64) -> InvariantResult {
        /// More steps than this without time advancing indicate a livelock.
        const MAX_STEPS: usize = 10_000;
        let now = self.clock();
        for step in 0.. {
            if step == MAX_STEPS {
                return Invariant::Runs.broken(format!("member {id} does not come to rest"));
            }
            let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
            let Some(live) = node.process.as_mut().filter(|live| live.syncing.is_none() && !node.paused)
            else {
                return Ok(());
            };
            live.take_inputs(now);
            let polled = live.core.poll(&mut live.state, now);
            let stopped = |error| Invariant::Runs.violation(format!("member {id} stops: {error}"));
            let Some(work) = polled.map_err(stopped)? else { break };
            self.invariants.check(id, &live.core, &live.state, &mut node.observed, &work.appended)?;
            self.execute(id, work)?;
        }
        self.check_read_leases()?;
        self.watch(id)?;
        self.stop_if_removed(id);
        Ok(())
    }

    fn check_read_leases(&self) -> InvariantResult {
        let now = self.clock();
        let processes = self.nodes.iter().filter_map(|(id, node)| Some((*id, node.process.as_ref()?)));
        processes
            .filter_map(|(id, live)| Some((id, live.core.read_lease_term(now)?)))
            .try_for_each(|(id, term)| self.invariants.check_read_lease_holder(id, term))
    }

    fn execute(&mut self, id: u64, mut work: RaftDriverActions) -> InvariantResult {
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let incarnation = node.incarnation;
        self.report.snapshots += usize::from(work.replaced);
        self.send(id, std::mem::take(&mut work.send));
        for (number, answer) in std::mem::take(&mut work.results) {
            self.report.changes += usize::from(matches!(answer, Ok(crate::raft::CommandResult::Members)));
            self.clients.record_response((id, incarnation, number), answer, self.now);
        }
        std::mem::take(&mut work.reads)
            .into_iter()
            .for_each(|number| self.read(id, (id, incarnation, number)));
        if self.settings.mutation == Some(Mutation::AckBeforePersist) {
            self.send(id, std::mem::take(&mut work.send_after_sync));
        }
        if work.batch.is_empty() {
            self.finish_work(id, work);
            return Ok(());
        }
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        node.disk.begin(&work.batch)?;
        if let Some(live) = &mut node.process {
            live.syncing = Some(work);
        }
        let slow = if self.rng.u8(..30) == 0 { 150 } else { 0 };
        let done = self.now + 1 + slow + self.rng.u64(..8);
        self.schedule(done, SimEvent::Synced(id, incarnation));
        Ok(())
    }

    /// Tells the member that a batch of disk writes is durable, and sends the frames that waited for that sync.
    fn finish_work(&mut self, id: u64, work: RaftDriverActions) {
        self.send(id, work.send_after_sync);
        if let Some(live) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut())
            && let Some(ready) = work.ready
        {
            live.core.persisted(ready);
        }
    }

    pub(super) fn synced(&mut self, id: u64, incarnation: u64) -> InvariantResult {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.incarnation == incarnation) else {
            return Ok(());
        };
        let Some(work) = node.process.as_mut().and_then(|live| live.syncing.take()) else { return Ok(()) };
        let fails = std::mem::take(&mut node.fail_next_sync) || node.full_until > self.now;
        let is_interrupted = self.should_interrupt_install(id, &work);
        if is_interrupted && self.rng.bool() {
            self.crash(id);
            return Ok(());
        }
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        if fails && self.settings.mutation != Some(Mutation::IgnoreFailedSync) {
            // A failed sync stops the member, because the disk's contents are unknown until they are reloaded.
            self.log(|| format!("member {id}: a sync fails"));
            self.crash(id);
            return Ok(());
        }
        if fails {
            node.disk.discard_pending();
        }
        node.disk.sync();
        // The disk writes of a snapshot install do not persist the Raft term.
        let persists_term = work.batch.iter().any(|(key, value)| key == b"rh" && value.is_some());
        if let Some(live) = node.process.as_ref().filter(|_| persists_term) {
            node.observed.durable_term = live.core.hard_state().term;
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
            for (delay, copy) in self.network.send(from, to, &frame, &mut self.rng) {
                self.schedule(self.now + delay, SimEvent::Frame(to, copy));
            }
        }
    }

    fn read(&mut self, id: u64, at: (u64, u64, u64)) {
        let Some(key) = self.clients.key_of(at) else { return };
        let Some(live) = self.nodes.get(&id).and_then(|node| node.process.as_ref()) else { return };
        let visible = live.state.visible();
        let Ok(mut scan) = RangeScan::new(&live.state, RangeRequest::key(key), visible) else { return };
        if scan.step(&live.state, usize::MAX).is_ok() {
            let kv = scan.finish().kvs.pop();
            self.clients.record_read(at, visible, kv, self.now);
        }
    }

    fn watch(&mut self, id: u64) -> InvariantResult {
        let Some(live) = self.nodes.get(&id).and_then(|node| node.process.as_ref()) else { return Ok(()) };
        for watcher in &mut self.watchers {
            if watcher.member == id {
                watcher.pull(&live.state)?;
            }
            if self.rng.u8(..64) == 0 {
                watcher.member = self.rng.u64(1..=self.max_member_id);
            }
        }
        Ok(())
    }

    fn stop_if_removed(&mut self, id: u64) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if node.process.as_ref().is_some_and(|live| live.core.is_removed() && live.syncing.is_none()) {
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
