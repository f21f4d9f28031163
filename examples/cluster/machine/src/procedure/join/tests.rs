use std::path::Path;

use kube_node::identity::KeyHash;

use super::executor::{ControlPlaneEnrollment, Enrollment, Executor};
use super::observe::{attribute, local_facts};
use super::plan::{Conflict, ControlPlane, Discovery, Facts, NodeObject, Step, plan};
use crate::ha::{Membership, SharedKeys};
use crate::join::{Joined, Records, Role, refuse_joined};
use crate::maintenance::keys::short;
use crate::{JoinRequest, MachineConfig};

/// A plain `cluster join` on a machine of this role.
fn facts(role: Role) -> Facts {
    let has_joined = matches!(role, Role::Worker | Role::Learner | Role::ControlPlane);
    Facts {
        dir: "/data".into(),
        role,
        was_restored: false,
        has_store: false,
        is_running: false,
        node: "two".into(),
        joined_server: has_joined.then(|| "https://old".into()),
        is_hash_known: true,
        discovery: Discovery::Skipped,
        control_plane: ControlPlane::NotRequested,
        force: false,
    }
}

fn verified(node: NodeObject) -> Discovery {
    Discovery::Verified { server: "https://new".into(), node, has_other_ranges: false }
}

fn invited(role: Role) -> Facts {
    Facts { discovery: verified(NodeObject::Absent), ..facts(role) }
}

/// `expected` is the names of the steps, or a part of the refusal.
#[track_caller]
fn check(facts: &Facts, expected: &str) {
    let name =
        |step: &Step| String::from_iter(format!("{step:?}").chars().take_while(char::is_ascii_alphabetic));
    match plan(facts) {
        Ok(steps) => assert_eq!(Vec::from_iter(steps.iter().map(name)).join(" "), expected),
        Err(refusal) => assert!(refusal.contains(expected), "{refusal:?} lacks {expected:?}"),
    }
}

#[test]
fn join_for_every_role_is_the_same_with_force() {
    let failed = |role| Facts { discovery: Discovery::Failed("no answer".into()), ..facts(role) };
    for force in [false, true] {
        for (facts, expected) in [
            (facts(Role::New), "has not joined a cluster yet"),
            (invited(Role::New), "RemoveLeftovers RequestCertificate Save StartWorker"),
            (failed(Role::New), "no answer"),
            (
                Facts { discovery: verified(NodeObject::Foreign), ..facts(Role::New) },
                "has a node two already",
            ),
            (invited(Role::First), "this machine's own cluster"),
            (invited(Role::FirstMember), "this machine's own cluster"),
            (Facts { was_restored: true, ..facts(Role::First) }, "StartOwnCluster"),
            (facts(Role::Worker), "Save StartWorker"),
            (failed(Role::Worker), "Save StartWorker"),
            (Facts { is_running: true, ..facts(Role::Worker) }, "another process uses"),
            (facts(Role::Learner), "Save StartLearner"),
            (facts(Role::ControlPlane), "Save StartControlPlane"),
            (Facts { is_hash_known: false, ..facts(Role::ControlPlane) }, "`cluster leave` ends that"),
            (facts(Role::Enrolling), "was interrupted"),
            (invited(Role::Enrolling), "DiscardKeys RemoveLeftovers RequestCertificate Save StartWorker"),
            (invited(Role::Leaving), "`cluster leave` was interrupted"),
        ] {
            check(&Facts { force, ..facts }, expected);
        }
    }
}

#[test]
fn control_plane_join_replaces_only_a_silent_member_without_a_node() {
    let with = |facts, conflicts: &[(bool, bool)]| {
        let conflict = |&(is_listening, has_node)| Conflict {
            id: "7".into(),
            name: "old".into(),
            address: [192, 0, 2, 2].into(),
            is_listening,
            has_node,
        };
        Facts { control_plane: ControlPlane::Available(conflicts.iter().map(conflict).collect()), ..facts }
    };
    for (facts, expected) in [
        (with(invited(Role::New), &[]), "RemoveLeftovers WriteMembership WriteKeys Save StartLearner"),
        (with(facts(Role::Worker), &[]), "WriteMembership WriteKeys Save StartLearner"),
        (with(facts(Role::ControlPlane), &[(true, true)]), "Save StartControlPlane"),
        (
            with(invited(Role::New), &[(false, false)]),
            "RemoveLeftovers RemoveMember WriteMembership WriteKeys Save StartLearner",
        ),
        (with(invited(Role::New), &[(false, true)]), "kubectl delete node old"),
        (with(invited(Role::New), &[(false, false), (true, false)]), "it is running"),
        (Facts { has_store: true, ..with(invited(Role::New), &[]) }, "data of an earlier cluster"),
        (
            Facts { control_plane: ControlPlane::Failed("no quorum".into()), ..invited(Role::New) },
            "no quorum",
        ),
    ] {
        check(&facts, expected);
    }
}

#[test]
fn worker_enrolls_again_after_a_missed_rotation_only_in_the_same_cluster() {
    const AGAIN: &str = "RequestCertificate Save StartWorker";
    let other_ranges =
        || Discovery::Verified { server: "s".into(), node: NodeObject::Absent, has_other_ranges: true };
    let cases: [(&dyn Fn() -> Discovery, &str, &str); 6] = [
        (&|| verified(NodeObject::Own), AGAIN, AGAIN),
        (&|| verified(NodeObject::Absent), "--force", AGAIN),
        (&|| verified(NodeObject::Unattributed), "--force", AGAIN),
        (&|| verified(NodeObject::Foreign), "is another cluster", "is another cluster"),
        (&other_ranges, "is another cluster", "is another cluster"),
        (&|| Discovery::Failed("no answer".into()), "no answer", "no answer"),
    ];
    for (discovery, plain, forced) in cases {
        for (force, expected) in [(false, plain), (true, forced)] {
            check(
                &Facts { is_hash_known: false, discovery: discovery(), force, ..facts(Role::Worker) },
                expected,
            );
        }
    }
    // It trusted the new CA already, and missed only the later steps.
    check(&invited(Role::Worker), AGAIN);
}

#[test]
fn node_is_attributed_by_the_cas_that_it_lists() {
    let dir = tempfile::tempdir().unwrap();
    let pki = kube_api::pki::Pki::open(dir.path(), jiff::Timestamp::now()).unwrap();
    let own = short(KeyHash::of_certificate(pki.ca_pem()).unwrap().to_string().as_bytes());
    assert!(attribute(Some(&format!("00000000,{own}")), pki.ca_pem()) == NodeObject::Own);
    assert!(attribute(Some("00000000"), pki.ca_pem()) == NodeObject::Foreign);
    assert!(attribute(None, pki.ca_pem()) == NodeObject::Unattributed);
}

/// The plan of a `cluster join` without arguments in a real data directory.
fn observed(dir: &Path) -> Facts {
    local_facts(&MachineConfig::new(dir), &Records::read(dir).unwrap(), &JoinRequest::default())
}

/// Applies at most `limit` steps of a join into a cluster that is only a model. Returns whether that was all.
async fn join(dir: &Path, target: Role, limit: usize) -> bool {
    let mut facts = observed(dir);
    if facts.joined_server.is_none() {
        facts.discovery = verified(NodeObject::Absent);
    }
    let control_plane = (target == Role::Learner).then(|| {
        facts.control_plane = ControlPlane::Available(Vec::new());
        let membership = Membership::example().next("two", [192, 0, 2, 2].into());
        ControlPlaneEnrollment { keys: SharedKeys::default(), membership, epochs: Vec::new() }
    });
    let (steps, enrollment) =
        (plan(&facts).unwrap(), Enrollment { joined: Joined::example(), control_plane });
    let executor =
        Executor { machine: &MachineConfig::new(dir), request: &JoinRequest::default(), enrollment };
    for step in steps.iter().take(limit).filter(|step| **step != Step::RequestCertificate) {
        executor.apply(step.clone()).await.unwrap();
    }
    limit >= steps.len()
}

#[tokio::test]
async fn interrupted_join_starts_as_nothing_else_and_completes() {
    for (before, target) in
        [(Role::New, Role::Worker), (Role::New, Role::Learner), (Role::Worker, Role::Learner)]
    {
        for limit in 0.. {
            let (temporary, case) =
                (before.example_dir(), format!("{before:?} to {target:?} after {limit} steps"));
            let (dir, is_done) = (temporary.path(), join(temporary.path(), target, limit).await);
            let (role, has_keys) = (Records::read(dir).unwrap().role, dir.join("pki/ca.key").exists());
            assert_eq!(refuse_joined(dir).is_ok(), role == Role::New, "{case}");
            match plan(&observed(dir)).ok().and_then(|mut steps| steps.pop()) {
                Some(start) => {
                    assert_eq!(start, if has_keys { Step::StartLearner } else { Step::StartWorker }, "{case}")
                }
                None => assert!(role == Role::Enrolling || (role == Role::New && !has_keys), "{case}"),
            }
            assert!(join(dir, target, usize::MAX).await);
            assert_eq!(Records::read(dir).unwrap().role, target, "{case}");
            if is_done {
                break;
            }
        }
    }
}

#[tokio::test]
async fn worker_join_drops_interrupted_keys_and_a_first_machines_leftovers() {
    let temporary = Role::New.example_dir();
    let dir = temporary.path();
    join(dir, Role::Learner, 3).await;
    assert!(dir.join("pki/ca.key").exists());
    let leftovers = ["node.json", "ranges.json", "state.json", "settings.json"];
    leftovers.iter().for_each(|file| std::fs::write(dir.join(file), "{}").unwrap());
    join(dir, Role::Worker, usize::MAX).await;
    assert_eq!(Records::read(dir).unwrap().role, Role::Worker);
    assert!(leftovers.iter().chain(&["pki"]).all(|file| !dir.join(file).exists()));
}

#[tokio::test]
async fn join_dry_run_changes_nothing() {
    let (dir, request) =
        (Role::Worker.example_dir(), JoinRequest { dry_run: true, ..JoinRequest::default() });
    let saved = || std::fs::read(dir.path().join("joined.json")).unwrap();
    let (before, mut machine) = (saved(), MachineConfig::new(dir.path()));
    machine.node.kubelet_port = Some(1);
    assert!(matches!(super::run(&machine, &request).await, Ok(super::Next::Nothing)));
    assert!(saved() == before && !dir.path().join("lock").exists());
    let missing = dir.path().join("missing");
    assert!(super::run(&MachineConfig::new(&missing), &request).await.is_err() && !missing.exists());
}
