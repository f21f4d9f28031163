//! The simulation's event loop: the members, the frames in flight and the virtual clock.
//!
//! All times are milliseconds since the start of the run.

mod member;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::hash::Hash;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use tokio::time::Instant;

use super::clients::{ClientRequest, RequestId, SimClients};
use super::disk::SimDisk;
use super::invariants::{ObservedMemberProgress, RaftInvariantChecker, hash};
use super::network::SimNetwork;
use super::rule::{Invariant, InvariantResult};
use super::watcher::SimWatcher;
use super::{Report, Settings};
use crate::mvcc::MvccState;
use crate::raft::core::{RaftCore, RaftDriverActions};
use crate::raft::{MemberInfo, RaftCommand};

/// The number of trace lines kept.
const MAX_TRACE_LINES: usize = 200;
const FIRST_REQUEST_MS: u64 = 300;
const FIRST_FAULT_MS: u64 = 500;
/// The time between the end of the faults and the restart of all members.
const RECOVERY_DELAY_MS: u64 = 10;
/// The length of the final fault-free period, within which the members must converge.
const CONVERGENCE_TIMEOUT_MS: u64 = 12_000;
const CONVERGENCE_CHECK_INTERVAL_MS: u64 = 250;
/// The members do not count as converged until this time has passed.
const MIN_RUN_MS: u64 = 2_000;
/// The time from one fault to the next.
const FAULT_INTERVAL_MS: Range<u64> = 50..550;
/// The time from one turn of a client to its next.
const CLIENT_INTERVAL_MS: Range<u64> = 10..70;
/// The number of watchers. Each begins at another member.
const WATCHERS: u64 = 2;

/// An event that happens at a point in virtual time.
///
/// An event with an `incarnation` is ignored if the member has restarted since it was scheduled.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum SimEvent {
    /// A member's Raft clock ticks.
    Tick { id: u64, incarnation: u64 },
    /// A frame arrives at a member.
    Frame { to: u64, frame: Bytes },
    /// A member's disk sync ends.
    Synced { id: u64, incarnation: u64 },
    /// The client with this index may send its next request.
    Client(usize),
    /// A random fault is injected.
    Fault,
    /// The member with this ID starts, unless it is running.
    Restart(u64),
    /// The member with this ID continues after a pause.
    Resume(u64),
}

/// An entry of the event queue. Entries are ordered by their fields, from first to last.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ScheduledEvent {
    time: u64,
    /// Keeps simultaneous events in the order in which they were scheduled.
    sequence: u64,
    event: SimEvent,
}

/// An input queued for a member until it is ready to process it.
#[derive(Debug)]
pub(super) enum SimInput {
    Tick,
    Frame(Bytes),
    /// A read, with its request number.
    Read(u64),
    /// A proposal, with its request number.
    Propose(u64, RaftCommand),
    /// A request to transfer leadership to the member with this ID.
    Transfer(u64),
}

/// A simulated machine that runs one member.
#[derive(Debug, Default)]
pub(super) struct SimNode {
    pub(super) disk: SimDisk,
    process: Option<MemberProcess>,
    /// The number of times that the member has started.
    incarnation: u64,
    pub(super) paused: bool,
    /// Whether the next disk sync fails.
    pub(super) fail_next_sync: bool,
    /// The time until which the disk is full and every sync fails.
    pub(super) full_until: u64,
    /// Whether the disk is permanently lost, so that the member never restarts.
    pub(super) wiped: bool,
    /// Whether the member has learned of its removal.
    removed: bool,
    observed: ObservedMemberProgress,
}

/// The running process of a member.
#[derive(Debug)]
struct MemberProcess {
    core: RaftCore,
    state: MvccState,
    inbox: VecDeque<SimInput>,
    /// The actions whose batch is being synced. The member takes no input until that ends.
    syncing: Option<RaftDriverActions>,
    last_request_number: u64,
    /// The time between ticks. It differs between processes, which simulates clock drift.
    tick_interval: u64,
}

impl MemberProcess {
    fn is_leader(&self) -> bool {
        self.core.leader_term().is_some()
    }

    fn has_same_state(&self, other: &Self) -> bool {
        self.core.position() == other.core.position()
            && self.state.visible() == other.state.visible()
            && self.core.members() == other.core.members()
            && self.state.dump().len() == other.state.dump().len()
    }
}

/// The whole state of one run.
pub(super) struct Simulation {
    pub(super) settings: Settings,
    /// Tests rely on particular seeds, so the order of the draws from this generator must not change.
    pub(super) rng: Rng,
    seed: u64,
    start_time: Instant,
    pub(super) now: u64,
    queue: BinaryHeap<Reverse<ScheduledEvent>>,
    last_sequence: u64,
    pub(super) nodes: BTreeMap<u64, SimNode>,
    pub(super) max_member_id: u64,
    pub(super) network: SimNetwork,
    clients: SimClients,
    watchers: Vec<SimWatcher>,
    invariants: RaftInvariantChecker,
    trace: VecDeque<String>,
    pub(super) report: Report,
}

impl Simulation {
    pub(super) fn new(seed: u64, settings: &Settings) -> Self {
        let mut simulation = Self {
            settings: settings.clone(),
            rng: Rng::with_seed(seed),
            seed,
            start_time: Instant::now(),
            now: 0,
            queue: BinaryHeap::new(),
            last_sequence: 0,
            nodes: BTreeMap::new(),
            max_member_id: settings.members,
            network: SimNetwork::default(),
            clients: SimClients::new(settings),
            watchers: (1..=WATCHERS).map(SimWatcher::new).collect(),
            invariants: RaftInvariantChecker::default(),
            trace: VecDeque::new(),
            report: Report::default(),
        };
        simulation.network.heal();

        for id in 1..=settings.members {
            simulation.schedule(0, SimEvent::Restart(id));
        }
        for client in 0..settings.clients {
            simulation.schedule(FIRST_REQUEST_MS, SimEvent::Client(client));
        }
        simulation.schedule(FIRST_FAULT_MS, SimEvent::Fault);
        simulation
    }

    pub(super) fn report(&self) -> Report {
        Report {
            operations: self.clients.operations,
            answered: self.clients.answered,
            leaders: self.invariants.leaders(),
            ..self.report.clone()
        }
    }

    pub(super) fn trace(&self) -> Vec<String> {
        self.trace.iter().cloned().collect()
    }

    /// Adds a line to the trace that is reported with a violation.
    pub(super) fn log(&mut self, line: impl FnOnce() -> String) {
        if self.trace.len() == MAX_TRACE_LINES {
            self.trace.pop_front();
        }
        self.trace.push_back(format!("{:>6} ms  {}", self.now, line()));
    }

    pub(super) fn schedule(&mut self, time: u64, event: SimEvent) {
        self.last_sequence += 1;
        self.queue.push(Reverse(ScheduledEvent { time, sequence: self.last_sequence, event }));
    }

    fn clock(&self) -> Instant {
        self.start_time + Duration::from_millis(self.now)
    }

    /// Returns the time at which fault injection ends.
    fn faults_end(&self) -> u64 {
        // The fallback leaves room to add the convergence timeout.
        u64::try_from(self.settings.duration.as_millis()).unwrap_or(u64::MAX / 2)
    }

    /// Returns whether fault injection has ended.
    pub(super) fn have_faults_ended(&self) -> bool {
        self.now >= self.faults_end()
    }

    /// Runs the simulation to completion, then checks the client history.
    pub(super) fn run(&mut self) -> InvariantResult {
        self.run_until(self.faults_end())?;
        self.stop_faults();

        let deadline = self.faults_end() + CONVERGENCE_TIMEOUT_MS;
        while self.now < deadline && !self.has_converged() {
            self.run_until((self.now + CONVERGENCE_CHECK_INTERVAL_MS).min(deadline))?;
        }

        if !self.has_converged() {
            // Only a group that has lost its quorum is excused, and removing leaders must never cause that.
            if self.settings.removes_leaders || self.has_majority() {
                self.log_member_states();
                let message = format!("not after {CONVERGENCE_TIMEOUT_MS} ms without faults");
                return Invariant::Agreement.broken(message);
            }
            self.report.stuck = true;
        }
        self.clients.check(&self.invariants)
    }

    fn run_until(&mut self, end: u64) -> InvariantResult {
        while let Some(Reverse(ScheduledEvent { time, event, .. })) = self.queue.pop() {
            if time > end {
                self.schedule(time, event);
                break;
            }
            self.now = time;
            let digest = self.report.digest;
            self.report.digest = hash(|hasher| (digest, time, &event).hash(hasher));
            self.handle_event(event)?;
        }
        self.now = end;
        Ok(())
    }

    fn handle_event(&mut self, event: SimEvent) -> InvariantResult {
        match event {
            SimEvent::Tick { id, incarnation } => self.tick(id, incarnation),
            SimEvent::Frame { to, frame } => {
                self.input(to, SimInput::Frame(frame));
                self.drive(to)
            }
            SimEvent::Synced { id, incarnation } => self.synced(id, incarnation),
            SimEvent::Client(client) => self.step_client(client),
            SimEvent::Fault => {
                self.inject_fault();
                let next = self.now + self.rng.u64(FAULT_INTERVAL_MS);
                if next < self.faults_end() {
                    self.schedule(next, SimEvent::Fault);
                }
                self.drive_all()
            }
            SimEvent::Restart(id) => self.start(id),
            SimEvent::Resume(id) => {
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.paused = false;
                }
                self.drive(id)
            }
        }
    }

    /// Ends fault injection: heals the network, and restarts or resumes all members.
    fn stop_faults(&mut self) {
        self.log(|| "calm".into());
        self.network.heal();
        for node in self.nodes.values_mut() {
            node.full_until = 0;
        }
        for id in self.member_ids() {
            self.schedule(self.now + RECOVERY_DELAY_MS, SimEvent::Restart(id));
            self.schedule(self.now + RECOVERY_DELAY_MS, SimEvent::Resume(id));
        }
    }

    /// Returns whether there is a leader, all surviving members have its state, and all leases have expired.
    fn has_converged(&self) -> bool {
        let Some(leader) = self.processes().find(|process| process.is_leader()) else { return false };
        if leader.state.lease_count() > 0 || self.now <= MIN_RUN_MS {
            return false;
        }

        let nodes = leader.core.members().all.keys().filter_map(|id| self.nodes.get(id));
        nodes
            .filter(|node| !node.wiped)
            .all(|node| node.process.as_ref().is_some_and(|process| process.has_same_state(leader)))
    }

    fn log_member_states(&mut self) {
        let mut lines = Vec::new();
        for (id, node) in &self.nodes {
            lines.push(match &node.process {
                Some(process) => {
                    format!("member {id}: {:?}, {} leases", process.core, process.state.lease_count())
                }
                None => format!("member {id}: lost: {}, removed: {}", node.wiped, node.removed),
            });
        }
        for line in lines {
            self.log(|| line);
        }
    }

    /// Returns whether a quorum survives according to the most up-to-date member, including among the
    /// outgoing voters during joint consensus.
    ///
    /// A member uses the voters of its applied configuration, not those in its log. Until it applies the end
    /// of joint consensus, it can neither win an election nor commit without a majority of the outgoing
    /// voters. That entry may already be committed, yet known only to members that were removed or lost their
    /// disks. No protocol lets the rest find out, because every majority of the old voters includes a lost
    /// member, which may have voted differently. Only permanently lost members count as lost: a member that
    /// is down for any other reason after the faults have ended is a failure.
    fn has_majority(&self) -> bool {
        let Some(newest) = self.processes().max_by_key(|process| process.core.position().index) else {
            return false;
        };
        let members = newest.core.members().all.values();
        let voters: Vec<u64> = members.filter(|member| !member.learner).map(|member| member.id).collect();
        has_majorities(&voters, newest.core.outgoing_voters(), |id| {
            self.nodes.get(id).is_some_and(|node| !node.wiped && !node.removed)
        })
    }

    /// Sends a client's next request to a random member, unless the client still waits for a response.
    fn step_client(&mut self, client: usize) -> InvariantResult {
        let next = self.now + self.rng.u64(CLIENT_INTERVAL_MS);
        if !self.have_faults_ended() {
            self.schedule(next, SimEvent::Client(client));
        }
        if self.clients.is_waiting(client, self.now) {
            return Ok(());
        }

        let Some(id) = self.random_running_member() else { return Ok(()) };
        let Some(request_id) = self.next_request_id(id) else { return Ok(()) };
        let input = match self.clients.next_request(client, request_id, self.now, &mut self.rng) {
            Some(ClientRequest::Read) => SimInput::Read(request_id.number),
            Some(ClientRequest::Propose(command)) => SimInput::Propose(request_id.number, command),
            None => return Ok(()),
        };
        self.input(id, input);
        self.drive(id)
    }

    /// Allocates the ID of the next request to a member. Returns `None` if the member is not running.
    fn next_request_id(&mut self, member: u64) -> Option<RequestId> {
        let node = self.nodes.get_mut(&member)?;
        let process = node.process.as_mut()?;
        process.last_request_number += 1;
        Some(RequestId { member, incarnation: node.incarnation, number: process.last_request_number })
    }

    /// Queues a proposal whose response no client waits for.
    pub(super) fn propose(&mut self, id: u64, command: RaftCommand) {
        if let Some(request_id) = self.next_request_id(id) {
            self.input(id, SimInput::Propose(request_id.number, command));
        }
    }

    /// Queues an input for a member. The input is lost if the member is not running.
    pub(super) fn input(&mut self, id: u64, input: SimInput) {
        if let Some(process) = self.process_mut(id) {
            process.inbox.push_back(input);
        }
    }

    /// Returns the IDs of all members that have ever started.
    pub(super) fn member_ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    pub(super) fn random_running_member(&mut self) -> Option<u64> {
        let running = self.nodes.iter().filter(|(_, node)| node.process.is_some());
        let ids: Vec<u64> = running.map(|(id, _)| *id).collect();
        self.rng.choice(ids)
    }

    /// Returns a member that considers itself the leader.
    pub(super) fn leader(&self) -> Option<u64> {
        self.nodes.keys().copied().find(|id| self.process(*id).is_some_and(MemberProcess::is_leader))
    }

    /// Returns the membership according to a member, or `None` if it is not running or knows no members yet.
    pub(super) fn members_seen_by(&self, id: u64) -> Option<Vec<MemberInfo>> {
        let members = &self.core(id)?.members().all;
        if members.is_empty() {
            return None;
        }
        Some(members.values().cloned().collect())
    }

    pub(super) fn core(&self, id: u64) -> Option<&RaftCore> {
        Some(&self.process(id)?.core)
    }

    fn process(&self, id: u64) -> Option<&MemberProcess> {
        self.nodes.get(&id)?.process.as_ref()
    }

    fn process_mut(&mut self, id: u64) -> Option<&mut MemberProcess> {
        self.nodes.get_mut(&id)?.process.as_mut()
    }

    fn processes(&self) -> impl Iterator<Item = &MemberProcess> {
        self.nodes.values().filter_map(|node| node.process.as_ref())
    }
}

/// Returns whether a majority of `voters` survives, and also a majority of the outgoing voters, if there are any.
pub(super) fn has_majorities(voters: &[u64], outgoing: &[u64], survives: impl Fn(&u64) -> bool) -> bool {
    majority_survives(voters, &survives) && (outgoing.is_empty() || majority_survives(outgoing, &survives))
}

fn majority_survives(voters: &[u64], survives: impl Fn(&u64) -> bool) -> bool {
    let survivors = voters.iter().filter(|id| survives(id)).count();
    2 * survivors > voters.len()
}
