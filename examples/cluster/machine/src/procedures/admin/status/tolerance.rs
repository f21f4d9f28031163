//! Computes how many more control plane machines may fail. Does no I/O.

use super::{MachineStatus, NodeCondition};
use crate::components::health::Reason;
use crate::components::health::facts::{MemberState, StoreFacts};

/// The faults with which an etcd member cannot be relied on for a quorum.
const MEMBER_FAULTS: &[Reason] = &[
    Reason::DiskFull,
    Reason::DiskReadOnly,
    Reason::StoreCorrupt,
    Reason::StoreUnreadable,
    Reason::StoreWritesFailing,
];
/// The faults with which a machine cannot run the control plane for the others.
const COMPONENT_FAULTS: &[Reason] = &[
    Reason::ProcessStopped,
    Reason::NodeNotReady,
    Reason::KubeletUnreachable,
    Reason::ApiServerUnreachable,
    Reason::ApiServerNotReady,
    Reason::ComponentCrashing,
    Reason::ComponentNotReady,
];

/// Returns how many more control plane machines may fail, whichever they are. Without a `store`, counts only the
/// other components.
pub(super) fn failures(
    store: Option<&StoreFacts>,
    machines: &[MachineStatus],
    faults: &[NodeCondition],
) -> usize {
    if store.is_some_and(|store| !store.has_quorum)
        || faults.iter().any(|fault| fault.condition.is(Reason::LeaderMissing))
    {
        return 0;
    }

    // The components need one working machine, whereas etcd needs a majority of its voters.
    let working = machines
        .iter()
        .filter(|machine| machine.control_plane && !has_any(faults, &machine.name, COMPONENT_FAULTS))
        .count();
    let spare_machines = working.saturating_sub(1);
    match store {
        Some(store) => spare_voters(store, faults).min(spare_machines),
        None => spare_machines,
    }
}

fn spare_voters(store: &StoreFacts, faults: &[NodeCondition]) -> usize {
    let voters = store.members.iter().filter(|member| !member.is_learner);
    let quorum = voters.clone().count() / 2 + 1;
    let working = voters
        .filter(|voter| {
            voter.state != MemberState::Unreachable && !has_any(faults, &voter.name, MEMBER_FAULTS)
        })
        .count();
    working.saturating_sub(quorum)
}

fn has_any(faults: &[NodeCondition], node: &str, reasons: &[Reason]) -> bool {
    faults.iter().any(|fault| fault.node == node && reasons.iter().any(|reason| fault.condition.is(*reason)))
}

#[cfg(test)]
mod tests {
    use super::super::KubeletState;
    use super::*;
    use crate::components::health::facts::MemberFacts;

    /// Each word is a machine: `up`, `down`, `learner`, or the reason of its fault.
    fn tolerance(words: &str) -> [usize; 2] {
        let mut store = StoreFacts { has_quorum: true, ..StoreFacts::default() };
        let mut machines = Vec::new();
        let mut faults = Vec::new();

        for (index, word) in words.split(' ').enumerate() {
            let name = index.to_string();
            let state = if word == "down" { MemberState::Unreachable } else { MemberState::Follower };
            let reason = Reason::from_name(&word.replace("down", "NodeNotReady"));
            let is_learner = word == "learner";

            faults.extend(reason.map(|it| NodeCondition { node: name.clone(), condition: it.because("") }));
            store.members.push(MemberFacts {
                name: name.clone(),
                state,
                is_learner,
                ..MemberFacts::default()
            });
            machines.push(MachineStatus {
                name,
                ready: true,
                control_plane: true,
                simulated: false,
                kubelet: KubeletState::Reachable,
                clock_skew_seconds: None,
                kubelet_version: None,
                build: None,
            });
        }
        [Some(&store), None].map(|store| failures(store, &machines, &faults))
    }

    #[test]
    fn failure_tolerance_needs_quorum_and_one_working_control_plane() {
        for (machines, embedded, external) in [
            ("up", 0, 0),
            ("up up", 0, 1),
            ("up up up", 1, 2),
            ("up up up up", 1, 3),
            ("up up up up down", 1, 3),
            ("up up down", 0, 1),
            ("up up learner", 0, 2),
            ("up up StoreUnreadable", 0, 2),
            ("up up ComponentNotReady", 1, 1),
            ("up ComponentCrashing ComponentNotReady", 0, 0),
            ("up up LeaderMissing", 0, 0),
        ] {
            assert_eq!(tolerance(machines), [embedded, external], "{machines}");
        }
    }
}
