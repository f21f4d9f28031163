//! The simulation's event loop: the members, the frames in flight and the virtual clock.

mod member;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use tokio::time::Instant;

use super::clients::{ClientRequest, SimClients};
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
/// The length of the final fault-free period, in milliseconds, within which the members must converge.
const CONVERGENCE_TIMEOUT_MS: u64 = 12_000;

/// An event scheduled at a point in virtual time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum SimEvent {
    Tick(u64, u64),
    Frame(u64, Bytes),
    Synced(u64, u64),
    Client(usize),
    Fault,
    Restart(u64),
    Resume(u64),
}

/// An input queued for a member until it is ready to process it.
#[derive(Debug)]
pub(super) enum SimInput {
    Tick,
    Frame(Bytes),
    Read(u64),
    Propose(u64, RaftCommand),
    Transfer(u64),
}

/// A simulated machine that runs one member.
#[derive(Debug, Default)]
pub(super) struct SimNode {
    pub(super) disk: SimDisk,
    process: Option<MemberProcess>,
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
    syncing: Option<RaftDriverActions>,
    last_request_number: u64,
    tick: u64,
}

pub(super) struct Simulation {
    pub(super) settings: Settings,
    pub(super) rng: Rng,
    seed: u64,
    start_time: Instant,
    pub(super) now: u64,
    queue: BinaryHeap<Reverse<(u64, u64, SimEvent)>>,
    queued: u64,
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
        let mut world = Self {
            settings: settings.clone(),
            rng: Rng::with_seed(seed),
            seed,
            start_time: Instant::now(),
            now: 0,
            queue: BinaryHeap::new(),
            queued: 0,
            nodes: BTreeMap::new(),
            max_member_id: settings.members,
            network: SimNetwork::default(),
            clients: SimClients::new(settings),
            watchers: (1..=2).map(SimWatcher::new).collect(),
            invariants: RaftInvariantChecker::default(),
            trace: VecDeque::new(),
            report: Report::default(),
        };
        world.network.heal();
        (1..=settings.members).for_each(|id| world.schedule(0, SimEvent::Restart(id)));
        (0..settings.clients).for_each(|client| world.schedule(300, SimEvent::Client(client)));
        world.schedule(500, SimEvent::Fault);
        world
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

    pub(super) fn log(&mut self, line: impl FnOnce() -> String) {
        if self.trace.len() == MAX_TRACE_LINES {
            self.trace.pop_front();
        }
        self.trace.push_back(format!("{:>6} ms  {}", self.now, line()));
    }

    pub(super) fn schedule(&mut self, time: u64, event: SimEvent) {
        self.queued += 1;
        self.queue.push(Reverse((time, self.queued, event)));
    }

    fn clock(&self) -> Instant {
        self.start_time + Duration::from_millis(self.now)
    }

    /// Runs the simulation to completion, then checks the client history.
    pub(super) fn run(&mut self) -> InvariantResult {
        let faults = u64::try_from(self.settings.duration.as_millis()).unwrap_or(u64::MAX / 2);
        self.run_until(faults)?;
        self.stop_faults();
        let end = faults + CONVERGENCE_TIMEOUT_MS;
        while !self.has_converged() {
            if self.now >= end && !self.settings.removes_leaders && !self.has_majority() {
                self.report.stuck = true;
                break;
            }
            if self.now >= end {
                self.log_member_states();
                return Invariant::Agreement
                    .broken(format!("not after {CONVERGENCE_TIMEOUT_MS} ms without faults"));
            }
            self.run_until((self.now + 250).min(end))?;
        }
        self.clients.check(&self.invariants)
    }

    fn run_until(&mut self, end: u64) -> InvariantResult {
        while let Some(Reverse((time, _, event))) = self.queue.pop() {
            if time > end {
                self.schedule(time, event);
                break;
            }
            self.now = time;
            let digest = self.report.digest;
            self.report.digest = hash(|h| (digest, time, &event).hash(h));
            self.handle_event(event)?;
        }
        self.now = end;
        Ok(())
    }

    fn handle_event(&mut self, event: SimEvent) -> InvariantResult {
        match event {
            SimEvent::Tick(id, incarnation) => self.tick(id, incarnation),
            SimEvent::Frame(to, frame) => {
                self.input(to, SimInput::Frame(frame));
                self.drive(to)
            }
            SimEvent::Synced(id, incarnation) => self.synced(id, incarnation),
            SimEvent::Client(client) => self.client(client),
            SimEvent::Fault => {
                self.inject_fault();
                let next = self.now + 50 + self.rng.u64(..500);
                if next < u64::try_from(self.settings.duration.as_millis()).unwrap_or(u64::MAX) {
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
        self.nodes.values_mut().for_each(|node| node.full_until = 0);
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        for id in ids {
            self.schedule(self.now + 10, SimEvent::Restart(id));
            self.schedule(self.now + 10, SimEvent::Resume(id));
        }
    }

    /// Returns whether there is a leader, all surviving members have its state, and all leases have expired.
    fn has_converged(&self) -> bool {
        let Some(core) =
            self.nodes.values().filter_map(|n| n.process.as_ref()).find(|l| l.core.leader_term().is_some())
        else {
            return false;
        };
        let expected = (core.core.position(), core.state.visible(), core.core.members());
        core.state.lease_count() == 0
            && self.now > 2_000
            && core.core.members().all.keys().all(|id| {
                self.nodes.get(id).is_none_or(|node| {
                    node.wiped
                        || node.process.as_ref().is_some_and(|live| {
                            (live.core.position(), live.state.visible(), live.core.members()) == expected
                                && live.state.dump().len() == core.state.dump().len()
                        })
                })
            })
    }

    fn log_member_states(&mut self) {
        let describe = |(id, node): (&u64, &SimNode)| match &node.process {
            Some(live) => format!("member {id}: {:?}, {} leases", live.core, live.state.lease_count()),
            None => format!("member {id}: lost: {}, removed: {}", node.wiped, node.removed),
        };
        let lines: Vec<String> = self.nodes.iter().map(describe).collect();
        lines.into_iter().for_each(|line| self.log(|| line));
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
        let processes = self.nodes.values().filter_map(|node| node.process.as_ref());
        let Some(newest) = processes.max_by_key(|live| live.core.position().index) else { return false };
        let voters = newest.core.members().all.values().filter(|member| !member.learner);
        let survives = |id: &u64| self.nodes.get(id).is_some_and(|node| !node.wiped && !node.removed);
        let new: Vec<u64> = voters.map(|member| member.id).collect();
        has_majorities(&new, newest.core.outgoing_voters(), survives)
    }

    fn client(&mut self, client: usize) -> InvariantResult {
        let next = self.now + 10 + self.rng.u64(..60);
        if self.now < u64::try_from(self.settings.duration.as_millis()).unwrap_or(u64::MAX) {
            self.schedule(next, SimEvent::Client(client));
        }
        if self.clients.is_waiting(client, self.now) {
            return Ok(());
        }
        let Some(id) = self.random_running_member() else { return Ok(()) };
        let Some(number) = self.next_request_number(id) else { return Ok(()) };
        let incarnation = self.nodes.get(&id).map_or(0, |node| node.incarnation);
        let Some(request) =
            self.clients.next_request(client, (id, incarnation, number), self.now, &mut self.rng)
        else {
            return Ok(());
        };
        self.input(
            id,
            match request {
                ClientRequest::Read => SimInput::Read(number),
                ClientRequest::Propose(command) => SimInput::Propose(number, command),
            },
        );
        self.drive(id)
    }

    /// Allocates the next request number for a member.
    fn next_request_number(&mut self, id: u64) -> Option<u64> {
        let live = self.nodes.get_mut(&id)?.process.as_mut()?;
        live.last_request_number += 1;
        Some(live.last_request_number)
    }

    pub(super) fn propose(&mut self, id: u64, command: RaftCommand) {
        if let Some(number) = self.next_request_number(id) {
            self.input(id, SimInput::Propose(number, command));
        }
    }

    pub(super) fn random_running_member(&mut self) -> Option<u64> {
        let live = |(id, node): (&u64, &SimNode)| node.process.is_some().then_some(*id);
        let ids: Vec<u64> = self.nodes.iter().filter_map(live).collect();
        self.rng.choice(ids)
    }

    /// Returns whether fault injection has ended.
    pub(super) fn have_faults_ended(&self) -> bool {
        self.now >= u64::try_from(self.settings.duration.as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn core(&self, id: u64) -> Option<&RaftCore> {
        Some(&self.nodes.get(&id)?.process.as_ref()?.core)
    }

    /// Returns a member that considers itself the leader.
    pub(super) fn leader(&self) -> Option<u64> {
        let leads =
            |node: &SimNode| node.process.as_ref().is_some_and(|live| live.core.leader_term().is_some());
        self.nodes.iter().find(|(_, node)| leads(node)).map(|(id, _)| *id)
    }

    pub(super) fn members_seen_by(&self, id: u64) -> Option<Vec<MemberInfo>> {
        let live = self.nodes.get(&id)?.process.as_ref()?;
        let members: Vec<MemberInfo> = live.core.members().all.values().cloned().collect();
        (!members.is_empty()).then_some(members)
    }

    pub(super) fn input(&mut self, id: u64, input: SimInput) {
        if let Some(live) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) {
            live.inbox.push_back(input);
        }
    }
}

/// Returns whether a majority of `voters` survives, and also a majority of the outgoing voters, if there are any.
pub(super) fn has_majorities(voters: &[u64], outgoing: &[u64], survives: impl Fn(&u64) -> bool) -> bool {
    let majority_survives = |ids: &[u64]| 2 * ids.iter().filter(|id| survives(id)).count() > ids.len();
    majority_survives(voters) && (outgoing.is_empty() || majority_survives(outgoing))
}
