//! Injects faults and operator actions into the simulated cluster.

use std::ops::Range;

use super::OperationMix;
use super::event_loop::{SimEvent, SimInput, Simulation};
use crate::raft::{MemberChange, MemberInfo, RaftCommand};

/// The frame loss while leaders are removed, per thousand.
const HEAVY_LOSS: Range<u16> = 0..600;
/// The frame loss of a degraded network, per thousand.
const DEGRADED_LOSS: Range<u16> = 0..300;
/// The maximum normal delay of a degraded network.
const DEGRADED_DELAY_MS: Range<u64> = 5..85;
/// The time for which a process is paused.
const PAUSE_MS: Range<u64> = 100..1600;
/// The time for which a disk stays full.
const FULL_DISK_MS: Range<u64> = 200..1700;
/// With [`OperationMix::Wide`], one in this many faults is a full disk.
const FULL_DISK_ONE_IN: u8 = 16;
/// The cluster size limit, however often members are replaced.
const MAX_MEMBERS: usize = 5;
/// The smallest number of voters that keeps a quorum after losing one of them.
const MIN_REDUNDANT_VOTERS: usize = 3;
/// The time between the request to add a member and the start of its process.
const JOIN_DELAY_MS: u64 = 100;

/// The directions in which a partition blocks frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Partition {
    OneWay,
    BothWays,
}

impl Simulation {
    /// Injects a random fault, or simulates a random action of an operator.
    pub(super) fn inject_fault(&mut self) {
        if self.settings.removes_leaders {
            self.remove_leader();
            return;
        }
        if self.settings.variety == OperationMix::Wide && self.rng.u8(..FULL_DISK_ONE_IN) == 0 {
            self.fill_disk();
            return;
        }

        // The number of values that an arm matches is the weight of its fault.
        match self.rng.u8(..16) {
            0..3 => self.crash_one(),
            3 => self.crash_all(),
            4 | 5 => self.partition(Partition::BothWays),
            6 => self.partition(Partition::OneWay),
            7..10 => {
                self.log(|| "the network heals".into());
                self.network.heal();
            }
            10 => self.degrade_network(),
            11 => self.pause_one(),
            12 => self.fail_disk(),
            13 => self.transfer_leadership(),
            14 => self.change_members(),
            _ => self.wipe_one(),
        }
    }

    /// Under heavy message loss, removes the leader of a two-member cluster, or adds a second member to a
    /// single one.
    fn remove_leader(&mut self) {
        self.network.loss = self.rng.u16(HEAVY_LOSS);
        let Some(leader) = self.leader() else { return };
        let Some(members) = self.members_seen_by(leader) else { return };

        let change = if members.len() >= 2 {
            MemberChange::Remove(leader)
        } else {
            MemberChange::Add(self.new_voter())
        };
        self.log(|| format!("member {leader} is asked for {change:?}"));
        self.propose(leader, RaftCommand::Members(vec![change]));
    }

    fn crash_one(&mut self) {
        if let Some(id) = self.random_running_member() {
            self.crash(id);
        }
    }

    fn crash_all(&mut self) {
        for id in self.member_ids() {
            self.crash(id);
        }
    }

    /// Partitions the members into two groups.
    fn partition(&mut self, kind: Partition) {
        self.network.heal();

        // Isolating the leader reveals whether it serves reads after its read lease should have expired.
        let isolated = if self.settings.lease_reads { self.leader() } else { None };
        let (left, right): (Vec<u64>, Vec<u64>) =
            self.member_ids().into_iter().partition(|id| match isolated {
                Some(leader) => *id == leader,
                None => self.rng.bool(),
            });

        let both_ways = kind == Partition::BothWays;
        self.log(|| format!("cut: {left:?} and {right:?}, both ways: {both_ways}"));
        for &from in &left {
            for &to in &right {
                self.network.cut(from, to);
                if both_ways {
                    self.network.cut(to, from);
                }
            }
        }
    }

    fn degrade_network(&mut self) {
        self.network.loss = self.rng.u16(DEGRADED_LOSS);
        self.network.delay = self.rng.u64(DEGRADED_DELAY_MS);
    }

    fn pause_one(&mut self) {
        let Some(id) = self.random_running_member() else { return };
        let until = self.now + self.rng.u64(PAUSE_MS);
        self.log(|| format!("member {id} stands still"));
        if let Some(node) = self.nodes.get_mut(&id) {
            node.paused = true;
        }
        self.schedule(until, SimEvent::Resume(id));
    }

    fn fail_disk(&mut self) {
        if let Some(id) = self.random_running_member()
            && let Some(node) = self.nodes.get_mut(&id)
        {
            node.fail_next_sync = true;
        }
    }

    /// Fills a member's disk for long enough that the member crashes and restarts several times.
    fn fill_disk(&mut self) {
        let until = self.now + self.rng.u64(FULL_DISK_MS);
        if let Some(id) = self.random_running_member()
            && let Some(node) = self.nodes.get_mut(&id)
        {
            node.full_until = until;
            self.log(|| format!("member {id}: the disk is full until {until} ms"));
        }
    }

    fn transfer_leadership(&mut self) {
        let Some(id) = self.random_running_member() else { return };
        let Some(to) = self.random_running_member() else { return };
        self.log(|| format!("member {id} is asked to let {to} lead"));
        self.input(id, SimInput::Transfer(to));
    }

    /// Simulates an operator who adds or removes a member, promotes a learner, or replaces a member in one step.
    fn change_members(&mut self) {
        let Some(id) = self.random_running_member() else { return };
        let Some(members) = self.members_seen_by(id) else { return };

        let changes = self.pick_member_changes(&members);
        self.log(|| format!("member {id} is asked for {changes:?}"));
        self.propose(id, RaftCommand::Members(changes));
    }

    /// Picks the operator's next change to a membership, which must not be empty.
    fn pick_member_changes(&mut self, members: &[MemberInfo]) -> Vec<MemberChange> {
        // A member that never started or has lost its disk is replaced before anything else changes.
        let lost = members.iter().find(|member| self.nodes.get(&member.id).is_none_or(|node| node.wiped));
        if let Some(lost) = lost {
            return vec![MemberChange::Remove(lost.id), MemberChange::Add(self.new_learner())];
        }

        let is_full = members.len() >= MAX_MEMBERS;
        let learners = members.iter().filter(|member| member.learner);
        if let Some(learner) = learners.map(|member| member.id).min() {
            let mut changes = vec![MemberChange::Promote(learner)];
            if is_full {
                let removed = self.random_member_of(members);
                if removed != learner {
                    changes.push(MemberChange::Remove(removed));
                }
            }
            return changes;
        }

        if is_full || (members.len() > MIN_REDUNDANT_VOTERS && self.rng.bool()) {
            return vec![MemberChange::Remove(self.random_member_of(members))];
        }
        let added = if self.rng.bool() { self.new_learner() } else { self.new_voter() };
        vec![MemberChange::Add(added)]
    }

    fn random_member_of(&mut self, members: &[MemberInfo]) -> u64 {
        members[self.rng.usize(..members.len())].id
    }

    /// Allocates a member ID, and schedules the start of that member.
    fn new_voter(&mut self) -> MemberInfo {
        self.max_member_id += 1;
        let id = self.max_member_id;
        self.schedule(self.now + JOIN_DELAY_MS, SimEvent::Restart(id));
        MemberInfo { learner: false, ..MemberInfo::new(id) }
    }

    fn new_learner(&mut self) -> MemberInfo {
        MemberInfo { learner: true, ..self.new_voter() }
    }

    /// Destroys a member's disk permanently. At most one disk is lost, since the cluster cannot survive more.
    fn wipe_one(&mut self) {
        let started = self.nodes.len() as u64;
        if started < self.settings.members || self.nodes.values().any(|node| node.wiped) {
            return;
        }

        let Some(id) = self.random_running_member() else { return };
        let Some(members) = self.members_seen_by(id) else { return };
        let voters = members.iter().filter(|member| !member.learner).count();
        if voters < MIN_REDUNDANT_VOTERS {
            return;
        }

        self.log(|| format!("member {id} loses its disk"));
        self.crash(id);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.wiped = true;
            node.disk.wipe();
        }
    }
}
