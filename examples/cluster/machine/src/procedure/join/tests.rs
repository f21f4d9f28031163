use std::path::Path;

use kube_node::identity::KeyHash;

use super::executor::{ControlPlaneEnrollment, Enrollment, JoinExecutor};
use super::observe::{classify_node, local_facts};
use super::plan::{
    ControlPlaneJoin, DiscoveryOutcome, ExistingNode, JoinFacts, JoinStep, MemberConflict, plan,
};
use crate::ha::{Membership, SharedKeys};
use crate::join::{JoinRecord, MachineRecords, Role, refuse_joined};
use crate::maintenance::keys::short_hash;
use crate::{JoinRequest, MachineConfig};

/// Returns the facts for `cluster join` without arguments on a machine of this role.
fn facts(role: Role) -> JoinFacts {
    let has_joined = matches!(role, Role::Worker | Role::Learner | Role::ControlPlane);
    JoinFacts {
        dir: "/data".into(),
        role,
        was_restored: false,
        has_store: false,
        is_running: false,
        node: "two".into(),
        joined_server: has_joined.then(|| "https://old".into()),
        is_hash_known: true,
        discovery: DiscoveryOutcome::Skipped,
        control_plane: ControlPlaneJoin::NotRequested,
        force: false,
    }
}

fn verified(node: ExistingNode) -> DiscoveryOutcome {
    DiscoveryOutcome::Verified { server: "https://new".into(), node, has_other_ranges: false }
}

fn facts_with_token(role: Role) -> JoinFacts {
    JoinFacts { discovery: verified(ExistingNode::Absent), ..facts(role) }
}

/// Asserts that the plan's step names equal `expected`, or that its error contains `expected`.
#[track_caller]
fn assert_plan(facts: &JoinFacts, expected: &str) {
    let name = |step: &JoinStep| {
        String::from_iter(format!("{step:?}").chars().take_while(char::is_ascii_alphabetic))
    };
    match plan(facts) {
        Ok(steps) => assert_eq!(Vec::from_iter(steps.iter().map(name)).join(" "), expected),
        Err(refusal) => assert!(refusal.contains(expected), "{refusal:?} lacks {expected:?}"),
    }
}

#[test]
fn join_plan_for_each_role_is_unaffected_by_force() {
    let failed = |role| JoinFacts { discovery: DiscoveryOutcome::Failed("no answer".into()), ..facts(role) };
    for force in [false, true] {
        for (facts, expected) in [
            (facts(Role::New), "has not joined a cluster yet"),
            (facts_with_token(Role::New), "RemoveLeftovers RequestCertificate Save StartWorker"),
            (failed(Role::New), "no answer"),
            (
                JoinFacts { discovery: verified(ExistingNode::Foreign), ..facts(Role::New) },
                "has a node two already",
            ),
            (facts_with_token(Role::First), "this machine's own cluster"),
            (facts_with_token(Role::FirstMember), "this machine's own cluster"),
            (JoinFacts { was_restored: true, ..facts(Role::First) }, "StartOwnCluster"),
            (facts(Role::Worker), "Save StartWorker"),
            (failed(Role::Worker), "Save StartWorker"),
            (JoinFacts { is_running: true, ..facts(Role::Worker) }, "another process uses"),
            (facts(Role::Learner), "Save StartLearner"),
            (facts(Role::ControlPlane), "Save StartControlPlane"),
            (JoinFacts { is_hash_known: false, ..facts(Role::ControlPlane) }, "`cluster leave` ends that"),
            (facts(Role::Enrolling), "was interrupted"),
            (
                facts_with_token(Role::Enrolling),
                "DiscardKeys RemoveLeftovers RequestCertificate Save StartWorker",
            ),
            (facts_with_token(Role::Leaving), "`cluster leave` was interrupted"),
        ] {
            assert_plan(&JoinFacts { force, ..facts }, expected);
        }
    }
}

#[test]
fn control_plane_join_replaces_only_unreachable_member_without_node() {
    let with = |facts, conflicts: &[(bool, bool)]| {
        let conflict = |&(is_listening, has_node)| MemberConflict {
            id: "7".into(),
            name: "old".into(),
            address: [192, 0, 2, 2].into(),
            is_listening,
            has_node,
        };
        JoinFacts {
            control_plane: ControlPlaneJoin::Available(conflicts.iter().map(conflict).collect()),
            ..facts
        }
    };
    for (facts, expected) in [
        (
            with(facts_with_token(Role::New), &[]),
            "RemoveLeftovers WriteMembership WriteKeys Save StartLearner",
        ),
        (with(facts(Role::Worker), &[]), "WriteMembership WriteKeys Save StartLearner"),
        (with(facts(Role::ControlPlane), &[(true, true)]), "Save StartControlPlane"),
        (
            with(facts_with_token(Role::New), &[(false, false)]),
            "RemoveLeftovers RemoveMember WriteMembership WriteKeys Save StartLearner",
        ),
        (with(facts_with_token(Role::New), &[(false, true)]), "kubectl delete node old"),
        (with(facts_with_token(Role::New), &[(false, false), (true, false)]), "it is running"),
        (
            JoinFacts { has_store: true, ..with(facts_with_token(Role::New), &[]) },
            "data of an earlier cluster",
        ),
        (
            JoinFacts {
                control_plane: ControlPlaneJoin::Failed("no quorum".into()),
                ..facts_with_token(Role::New)
            },
            "no quorum",
        ),
    ] {
        assert_plan(&facts, expected);
    }
}

#[test]
fn worker_rejoins_after_missed_ca_rotation_only_in_same_cluster() {
    const AGAIN: &str = "RequestCertificate Save StartWorker";
    let other_ranges = || DiscoveryOutcome::Verified {
        server: "s".into(),
        node: ExistingNode::Absent,
        has_other_ranges: true,
    };
    let cases: [(&dyn Fn() -> DiscoveryOutcome, &str, &str); 6] = [
        (&|| verified(ExistingNode::Own), AGAIN, AGAIN),
        (&|| verified(ExistingNode::Absent), "--force", AGAIN),
        (&|| verified(ExistingNode::Unattributed), "--force", AGAIN),
        (&|| verified(ExistingNode::Foreign), "is another cluster", "is another cluster"),
        (&other_ranges, "is another cluster", "is another cluster"),
        (&|| DiscoveryOutcome::Failed("no answer".into()), "no answer", "no answer"),
    ];
    for (discovery, plain, forced) in cases {
        for (force, expected) in [(false, plain), (true, forced)] {
            assert_plan(
                &JoinFacts { is_hash_known: false, discovery: discovery(), force, ..facts(Role::Worker) },
                expected,
            );
        }
    }
    // A worker that already trusted the new CA, and missed only the later rotation steps.
    assert_plan(&facts_with_token(Role::Worker), AGAIN);
}

#[test]
fn join_classifies_node_by_trusted_cas_annotation() {
    let dir = tempfile::tempdir().unwrap();
    let pki = kube_api::pki::Pki::open(dir.path(), jiff::Timestamp::now()).unwrap();
    let own = short_hash(KeyHash::of_certificate(pki.ca_pem()).unwrap().to_string().as_bytes());
    assert!(classify_node(Some(&format!("00000000,{own}")), pki.ca_pem()) == ExistingNode::Own);
    assert!(classify_node(Some("00000000"), pki.ca_pem()) == ExistingNode::Foreign);
    assert!(classify_node(None, pki.ca_pem()) == ExistingNode::Unattributed);
}

/// Gathers the facts for `cluster join` without arguments from a real data directory.
fn observed_facts(dir: &Path) -> JoinFacts {
    local_facts(&MachineConfig::new(dir), &MachineRecords::read(dir).unwrap(), &JoinRequest::default())
}

/// Applies at most `limit` steps of a join to a simulated cluster. Returns whether the join completed.
async fn join(dir: &Path, target: Role, limit: usize) -> bool {
    let mut facts = observed_facts(dir);
    if facts.joined_server.is_none() {
        facts.discovery = verified(ExistingNode::Absent);
    }
    let control_plane = (target == Role::Learner).then(|| {
        facts.control_plane = ControlPlaneJoin::Available(Vec::new());
        let membership = Membership::example().for_joining_node("two", [192, 0, 2, 2].into());
        ControlPlaneEnrollment { keys: SharedKeys::default(), membership, epochs: Vec::new() }
    });
    let (steps, enrollment) =
        (plan(&facts).unwrap(), Enrollment { joined: JoinRecord::example(), control_plane });
    let executor =
        JoinExecutor { machine: &MachineConfig::new(dir), request: &JoinRequest::default(), enrollment };
    for step in steps.iter().take(limit).filter(|step| **step != JoinStep::RequestCertificate) {
        executor.apply(step.clone()).await.unwrap();
    }
    limit >= steps.len()
}

#[tokio::test]
async fn interrupted_join_never_starts_in_wrong_role_and_resumes() {
    for (before, target) in
        [(Role::New, Role::Worker), (Role::New, Role::Learner), (Role::Worker, Role::Learner)]
    {
        for limit in 0.. {
            let (temp_dir, case) =
                (before.example_dir(), format!("{before:?} to {target:?} after {limit} steps"));
            let (dir, is_done) = (temp_dir.path(), join(temp_dir.path(), target, limit).await);
            let (role, has_keys) = (MachineRecords::read(dir).unwrap().role, dir.join("pki/ca.key").exists());
            assert_eq!(refuse_joined(dir).is_ok(), role == Role::New, "{case}");
            match plan(&observed_facts(dir)).ok().and_then(|mut steps| steps.pop()) {
                Some(start) => {
                    assert_eq!(
                        start,
                        if has_keys { JoinStep::StartLearner } else { JoinStep::StartWorker },
                        "{case}"
                    )
                }
                None => assert!(role == Role::Enrolling || (role == Role::New && !has_keys), "{case}"),
            }
            assert!(join(dir, target, usize::MAX).await);
            assert_eq!(MachineRecords::read(dir).unwrap().role, target, "{case}");
            if is_done {
                break;
            }
        }
    }
}

#[tokio::test]
async fn worker_join_removes_interrupted_keys_and_stale_cluster_files() {
    let temp_dir = Role::New.example_dir();
    let dir = temp_dir.path();
    join(dir, Role::Learner, 3).await;
    assert!(dir.join("pki/ca.key").exists());
    let leftovers = ["node.json", "ranges.json", "state.json", "settings.json"];
    leftovers.iter().for_each(|file| std::fs::write(dir.join(file), "{}").unwrap());
    join(dir, Role::Worker, usize::MAX).await;
    assert_eq!(MachineRecords::read(dir).unwrap().role, Role::Worker);
    assert!(leftovers.iter().chain(&["pki"]).all(|file| !dir.join(file).exists()));
}

#[tokio::test]
async fn join_dry_run_changes_nothing() {
    let (dir, request) =
        (Role::Worker.example_dir(), JoinRequest { dry_run: true, ..JoinRequest::default() });
    let saved = || std::fs::read(dir.path().join("joined.json")).unwrap();
    let (before, mut machine) = (saved(), MachineConfig::new(dir.path()));
    machine.node.kubelet_port = Some(1);
    assert!(matches!(super::run(&machine, &request).await, Ok(super::JoinOutcome::Nothing)));
    assert!(saved() == before && !dir.path().join("lock").exists());
    let missing = dir.path().join("missing");
    assert!(super::run(&MachineConfig::new(&missing), &request).await.is_err() && !missing.exists());
}
