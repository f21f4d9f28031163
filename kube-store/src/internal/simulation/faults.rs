//! Injects faults and operator actions into the simulated cluster.

use super::OperationMix;
use super::event_loop::{SimEvent, SimInput, Simulation};
use crate::raft::{MemberChange, MemberInfo, RaftCommand};

/// The cluster size limit, however often members are replaced.
const MAX_MEMBERS: usize = 5;

impl Simulation {
    /// The maximum number of members in the simulated cluster, however often members are replaced.
    pub(super) fn inject_fault(&mut self) {
        if self.settings.removes_leaders {
            return self.remove_leader();
        }
        if self.settings.variety == OperationMix::Wide && self.rng.u8(..16) == 0 {
            return self.fill_disk();
        }
        match self.rng.u8(..16) {
            0..3 => self.crash_one(),
            3 => self.crash_all(),
            4 | 5 => self.partition(true),
            6 => self.partition(false),
            7..10 => {
                self.log(|| "the network heals".into());
                self.network.heal();
            }
            10 => {
                self.network.loss = self.rng.u16(..300);
                self.network.delay = 5 + self.rng.u64(..80);
            }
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
        self.network.loss = self.rng.u16(..600);
        let Some(leader) = self.leader() else { return };
        let Some(members) = self.members_seen_by(leader) else { return };
        let change = match members.len() {
            2.. => MemberChange::Remove(leader),
            _ => MemberChange::Add(self.new_member(false)),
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
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        ids.into_iter().for_each(|id| self.crash(id));
    }

    /// Partitions the members into two groups, in both directions or only one.
    fn partition(&mut self, both_ways: bool) {
        self.network.heal();
        // Isolating the leader reveals whether it serves reads after its read lease should have expired.
        let isolated = if self.settings.lease_reads { self.leader() } else { None };
        let (left, right): (Vec<u64>, Vec<u64>) = self
            .nodes
            .keys()
            .copied()
            .partition(|id| isolated.map_or_else(|| self.rng.bool(), |it| *id == it));
        self.log(|| format!("cut: {left:?} and {right:?}, both ways: {both_ways}"));
        for a in &left {
            for b in &right {
                self.network.cut(*a, *b);
                if both_ways {
                    self.network.cut(*b, *a);
                }
            }
        }
    }

    fn pause_one(&mut self) {
        let Some(id) = self.random_running_member() else { return };
        let until = self.now + 100 + self.rng.u64(..1500);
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
        let until = self.now + 200 + self.rng.u64(..1500);
        if let Some(id) = self.random_running_member()
            && let Some(node) = self.nodes.get_mut(&id)
        {
            node.full_until = until;
            self.log(|| format!("member {id}: the disk is full until {until} ms"));
        }
    }

    fn transfer_leadership(&mut self) {
        if let (Some(id), Some(to)) = (self.random_running_member(), self.random_running_member()) {
            self.log(|| format!("member {id} is asked to let {to} lead"));
            self.input(id, SimInput::Transfer(to));
        }
    }

    /// Simulates an operator who adds or removes a member, promotes a learner, or replaces a member in one step.
    fn change_members(&mut self) {
        let Some(id) = self.random_running_member() else { return };
        let Some(members) = self.members_seen_by(id) else { return };
        let learners = members.iter().filter(|m| m.learner).map(|m| m.id);
        let lost = members.iter().map(|m| m.id).find(|id| self.nodes.get(id).is_none_or(|n| n.wiped));
        let any = |rng: &mut fastrand::Rng| members.get(rng.usize(..members.len())).map(|m| m.id);
        let full = members.len() >= MAX_MEMBERS;
        let mut changes = Vec::new();
        if let Some(lost) = lost {
            changes.push(MemberChange::Remove(lost));
            changes.push(MemberChange::Add(self.new_member(true)));
        } else if let Some(learner) = learners.min() {
            changes.push(MemberChange::Promote(learner));
            if full {
                changes.extend(any(&mut self.rng).filter(|id| *id != learner).map(MemberChange::Remove));
            }
        } else if full || (members.len() > 3 && self.rng.bool()) {
            changes.extend(any(&mut self.rng).map(MemberChange::Remove));
        } else {
            let learner = self.rng.bool();
            changes.push(MemberChange::Add(self.new_member(learner)));
        }
        self.log(|| format!("member {id} is asked for {changes:?}"));
        self.propose(id, RaftCommand::Members(changes));
    }

    fn new_member(&mut self, learner: bool) -> MemberInfo {
        self.max_member_id += 1;
        let id = self.max_member_id;
        self.schedule(self.now + 100, SimEvent::Restart(id));
        MemberInfo { learner, ..MemberInfo::new(id) }
    }

    /// Destroys a member's disk permanently. At most one disk is lost, since the cluster cannot survive more.
    fn wipe_one(&mut self) {
        let members = self.nodes.len() as u64;
        if members < self.settings.members || self.nodes.values().any(|node| node.wiped) {
            return;
        }
        let Some(id) = self.random_running_member() else { return };
        let voters = |members: Vec<MemberInfo>| members.iter().filter(|member| !member.learner).count();
        if self.members_seen_by(id).map_or(0, voters) < 3 {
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
