use std::path::Path;

use super::executor::LeaveExecutor;
use super::plan::{
    LeavePlanInput, LeaveStep, MembershipStatus, NodeDeletionCheck, ObservedEtcdMember, Successor, plan,
};
use super::{LeaveProcedure, observe};
use crate::procedures::report::Reporter;
use crate::procedures::testing::checked_text;
use crate::state::role::{MachineRole, PersistedJoinState, refuse_joined};

const LOCAL_STEPS: &str = "RecordDeparture CleanHost RemoveFiles RemoveService Forget";
const LOCAL_STEPS_KEEPING: &str = "RecordDeparture CleanHost SetDataAside RemoveFiles RemoveService Forget";

/// Builds one etcd member per letter: this machine as a voter (`o`) or learner (`l`), another voter with
/// quorum (`q`) or without (`-`), another learner (`L`), or a voter that has taken this machine's name (`r`).
fn members(letters: &str) -> MembershipStatus {
    let member = |(letter, host): (char, u8)| ObservedEtcdMember {
        id: host.to_string(),
        name: if "olr".contains(letter) { "two".into() } else { format!("other-{host}") },
        address: [192, 0, 2, host].into(),
        server: format!("https://192.0.2.{host}:6443"),
        is_own: "ol".contains(letter),
        is_learner: "lL".contains(letter),
        has_quorum: "qr".contains(letter),
    };
    MembershipStatus::Member(Ok(letters.chars().zip(1..).map(member).collect()))
}

fn worker(api: NodeDeletionCheck) -> MembershipStatus {
    MembershipStatus::Worker { api, has_stray_keys: false }
}

fn facts(standing: MembershipStatus, is_running: bool, force: bool) -> LeavePlanInput {
    LeavePlanInput {
        dir: "/data".into(),
        node: "two".into(),
        server: "https://own".into(),
        standing,
        is_running,
        force,
    }
}

/// Returns the planned step names, or the error message.
fn outcome(facts: &LeavePlanInput) -> String {
    let name = |step: &LeaveStep| {
        String::from_iter(format!("{step:?}").chars().take_while(char::is_ascii_alphabetic))
    };
    plan(facts)
        .map_or_else(|refusal| refusal.to_string(), |steps| Vec::from_iter(steps.iter().map(name)).join(" "))
}

#[test]
fn leave_over_shared_store_keeps_last_keys_and_replacement_node() {
    let successor = |is_replaced, has_local_store| {
        Ok(Successor { server: "https://other".into(), is_replaced, has_local_store })
    };
    for (successor, force, expected) in [
        (successor(false, false), false, format!("DeleteNode {LOCAL_STEPS}")),
        (successor(true, true), false, LOCAL_STEPS_KEEPING.to_owned()),
        (Err("last".into()), true, format!("Override {LOCAL_STEPS_KEEPING}")),
        (Err("last".into()), false, super::plan::needs_force("https://own", "last").to_string()),
    ] {
        assert_eq!(outcome(&facts(MembershipStatus::SharedStore(successor), false, force)), expected);
    }
}

#[test]
fn leave_plan_for_healthy_machine_is_unaffected_by_force() {
    let as_member = "Drain StopProcess DeleteNode StopRoles RemoveMember";
    for force in [false, true] {
        for (standing, is_running, expected) in [
            (worker(NodeDeletionCheck::Allows), true, "Drain StopProcess DeleteNode"),
            (worker(NodeDeletionCheck::Allows), false, "DeleteNode"),
            (MembershipStatus::Unregistered, true, "StopProcess"),
            (members("oq"), true, as_member),
            (members("qoq-"), true, as_member),
            (members("qlL"), true, as_member),
            (members("oqq"), false, "DeleteNode StopRoles RemoveMember"),
            (members("oqr"), true, "StopProcess StopRoles RemoveMember"),
        ] {
            assert_eq!(outcome(&facts(standing, is_running, force)), format!("{expected} {LOCAL_STEPS}"));
        }
        assert!(outcome(&facts(MembershipStatus::NotJoined, true, force)).contains("has joined no cluster"));
    }
}

#[test]
fn leave_failing_checks_requires_force_and_keeps_etcd_data() {
    let as_member = format!("Override StopProcess StopRoles {LOCAL_STEPS_KEEPING}");
    let cases: [(fn() -> MembershipStatus, _, _); 8] = [
        (
            || worker(NodeDeletionCheck::Unreachable("timed out".into())),
            "timed out",
            format!("Override StopProcess {LOCAL_STEPS}"),
        ),
        (
            || worker(NodeDeletionCheck::Forbids("taints".into())),
            "taints",
            format!("Override Drain StopProcess {LOCAL_STEPS}"),
        ),
        (|| members("o"), "the last control plane node", as_member.clone()),
        (|| members("oL"), "the last control plane node", as_member.clone()),
        (|| members("oq-"), "etcd would lose quorum: only 1 of its 2", as_member.clone()),
        (|| members("o--"), "etcd would lose quorum: only 0 of its 2", as_member.clone()),
        (|| members("-l"), "etcd would lose quorum", as_member.clone()),
        (|| MembershipStatus::Member(Err("refused".into())), "refused", as_member.clone()),
    ];
    for (standing, obstacle, forced) in cases {
        let refusal = plan(&facts(standing(), true, false)).unwrap_err();
        let refusal = checked_text(refusal, plan(&facts(standing(), true, true)));
        assert!(refusal.contains(obstacle) && refusal.contains("--force"), "{refusal}");
        assert_eq!(outcome(&facts(standing(), true, true)), forced, "{obstacle}");
    }
}

#[test]
fn leave_of_removed_member_keeps_replacement_node() {
    for (letters, force, expected) in [
        ("qq", false, format!("StopProcess DeleteNode StopRoles {LOCAL_STEPS_KEEPING}")),
        ("qq", true, format!("StopProcess DeleteNode StopRoles {LOCAL_STEPS_KEEPING}")),
        ("qr", true, format!("StopProcess StopRoles {LOCAL_STEPS_KEEPING}")),
    ] {
        assert_eq!(outcome(&facts(members(letters), true, force)), expected);
    }
}

/// A simulated cluster, used with a real data directory.
struct FakeCluster {
    is_reachable: bool,
    has_member: bool,
    has_service: bool,
}

impl FakeCluster {
    /// Plans `cluster leave` from the current state, and applies at most `limit` steps. Returns whether the
    /// leave completed.
    async fn leave(&mut self, dir: &Path, limit: usize) -> bool {
        let leave =
            LeaveProcedure { data_dir: dir.into(), force: !self.is_reachable, ..LeaveProcedure::default() };
        let records = PersistedJoinState::read(dir).unwrap();
        let facts = match (records.role, self.is_reachable) {
            (MachineRole::Leaving, _) => observe::observe(&leave, &records).await,
            (MachineRole::Worker, true) => facts(worker(NodeDeletionCheck::Allows), false, false),
            (MachineRole::Worker, false) => {
                facts(worker(NodeDeletionCheck::Unreachable("down".into())), false, true)
            }
            (_, true) => facts(members(if self.has_member { "oqq" } else { "qq" }), false, false),
            (_, false) => facts(members("o--"), false, true),
        };
        let steps = plan(&facts).unwrap();
        let reporter = Reporter::logged();
        let mut executor = LeaveExecutor::new(&leave, &records, &facts, async || Ok(()), &reporter).unwrap();
        for step in steps.iter().take(limit).cloned() {
            match step {
                LeaveStep::DeleteNode { .. } | LeaveStep::StopRoles | LeaveStep::CleanHost => {}
                LeaveStep::RemoveMember { .. } => self.has_member = false,
                LeaveStep::RemoveService => self.has_service = false,
                step => executor.apply(step).await.unwrap(),
            }
        }
        limit >= steps.len()
    }
}

fn entries(dir: &Path) -> Vec<String> {
    let names = dir.read_dir().unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names = Vec::from_iter(names);
    names.sort();
    names
}

#[tokio::test]
async fn interrupted_leave_resumes_and_never_starts_as_wrong_node_type() {
    let roles =
        [MachineRole::Worker, MachineRole::FirstMember, MachineRole::Learner, MachineRole::ControlPlane];
    for (role, is_reachable) in roles.into_iter().flat_map(|role| [(role, true), (role, false)]) {
        for limit in 0.. {
            let temp_dir = role.example_dir();
            let case = format!("{role:?} after {limit} steps");
            let dir = temp_dir.path();
            let mut model = FakeCluster { is_reachable, has_member: true, has_service: true };
            let is_done = model.leave(dir, limit).await;
            let mut keeps_data = !is_reachable;
            if !is_done {
                match PersistedJoinState::read(dir).unwrap().role {
                    MachineRole::Leaving => {
                        assert!(refuse_joined(dir).unwrap_err().to_string().contains("interrupted"))
                    }
                    now => {
                        // A repeated `cluster leave` cannot tell why the etcd member is gone, so it keeps the
                        // member's data, which may be newer than the cluster's.
                        keeps_data |= !model.has_member;
                        assert!(
                            now == role && dir.join("store").exists() == (role != MachineRole::Worker),
                            "{case}"
                        )
                    }
                }
                assert!(model.leave(dir, usize::MAX).await);
            }
            assert!(
                PersistedJoinState::read(dir).unwrap().role == MachineRole::New && !model.has_service,
                "{case}"
            );
            let (aside, rest): (Vec<_>, Vec<_>) =
                entries(dir).into_iter().partition(|name| name.starts_with("left-"));
            assert!(
                rest.iter()
                    .all(|name| ["data-dir.json", "kubelet", "lock", "manifests", "node.json"]
                        .contains(&&**name)),
                "{rest:?}"
            );
            let kept = Vec::from_iter(aside.iter().flat_map(|name| entries(&dir.join(name))));
            assert_eq!(
                kept.join(" "),
                if keeps_data && role != MachineRole::Worker { "pki store" } else { "" },
                "{case}"
            );
            if is_done {
                break;
            }
        }
    }
}

#[tokio::test]
async fn leave_dry_run_changes_nothing() {
    // The key files in the test data directory are empty, so no request is sent to a cluster.
    for (role, is_allowed) in
        [(MachineRole::New, false), (MachineRole::First, false), (MachineRole::ControlPlane, true)]
    {
        let dir = role.example_dir();
        let before = entries(dir.path());
        let leave = LeaveProcedure {
            data_dir: dir.path().into(),
            force: true,
            dry_run: true,
            ..LeaveProcedure::default()
        };
        let outcome =
            leave.perform(async || Err("the service was removed".into()), &Reporter::logged()).await;
        assert_eq!(outcome.is_ok(), is_allowed);
        assert_eq!((entries(dir.path()), PersistedJoinState::read(dir.path()).unwrap().role), (before, role));
    }
}
