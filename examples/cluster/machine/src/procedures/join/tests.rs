use std::path::Path;

use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::progress::Progress;
use kube_node::internal::KeyHash;

use super::JoinOutcome;
use super::executor::{ControlPlaneJoinData, DiscoveredJoinData, JoinExecutor};
use super::observe::{classify_node, local_facts};
use super::plan::{
    ClusterIds, ConflictingEtcdMember, ControlPlaneJoinOutcome, DiscoveryOutcome, ExistingNodeOwnership,
    JoinPlanInput, JoinStep, plan,
};
use crate::config::{JoinRequest, MachineConfig};
use crate::procedures::report::Reporter;
use crate::state::joined::JoinRecord;
use crate::state::keys::short_hash;
use crate::state::membership::ControlPlaneMembership;
use crate::state::role::{MachineRole, PersistedJoinState, refuse_joined};
use crate::state::shared_keys::SharedKeys;

/// Returns the plan input for `cluster join` without arguments on a machine in the given role, such as worker.
fn facts(role: MachineRole) -> JoinPlanInput {
    let has_joined = matches!(role, MachineRole::Worker | MachineRole::Learner | MachineRole::ControlPlane);
    JoinPlanInput {
        dir: "/data".into(),
        role,
        was_restored: false,
        has_store: false,
        is_running: false,
        node: "two".into(),
        joined_server: has_joined.then(|| "https://old".into()),
        is_hash_known: true,
        clusters: None,
        discovery: DiscoveryOutcome::Skipped,
        control_plane: ControlPlaneJoinOutcome::NotRequested,
        force: false,
    }
}

fn verified(node: ExistingNodeOwnership) -> DiscoveryOutcome {
    DiscoveryOutcome::Verified { server: "https://new".into(), node, has_other_ranges: false }
}

fn facts_with_token(role: MachineRole) -> JoinPlanInput {
    JoinPlanInput { discovery: verified(ExistingNodeOwnership::Absent), ..facts(role) }
}

/// Asserts that the plan's step names equal `expected`, or that its error contains `expected`.
#[track_caller]
fn assert_plan(facts: &JoinPlanInput, expected: &str) {
    let name = |step: &JoinStep| {
        String::from_iter(format!("{step:?}").chars().take_while(char::is_ascii_alphabetic))
    };
    match plan(facts) {
        Ok(steps) => assert_eq!(Vec::from_iter(steps.iter().map(name)).join(" "), expected),
        Err(refusal) => {
            assert!(refusal.to_string().contains(expected), "{refusal:?} lacks {expected:?}");
            if expected == "--force" {
                assert_eq!(refusal.kind(), crate::ErrorKind::NeedsForce, "{refusal}");
            }
        }
    }
}

#[test]
fn join_plan_for_each_machine_role_is_unaffected_by_force() {
    let failed = |role| JoinPlanInput {
        discovery: DiscoveryOutcome::Failed(ErrorKind::Unreachable, "no answer".into()),
        ..facts(role)
    };
    for force in [false, true] {
        for (facts, expected) in [
            (facts(MachineRole::New), "has not joined a cluster yet"),
            (
                facts_with_token(MachineRole::New),
                "RemoveLeftovers RequestCertificate RecordCluster Save StartWorker",
            ),
            (failed(MachineRole::New), "no answer"),
            (
                JoinPlanInput {
                    discovery: verified(ExistingNodeOwnership::Foreign),
                    ..facts(MachineRole::New)
                },
                "has a node two already",
            ),
            (facts_with_token(MachineRole::First), "this machine's own cluster"),
            (facts_with_token(MachineRole::FirstMember), "this machine's own cluster"),
            (JoinPlanInput { was_restored: true, ..facts(MachineRole::First) }, "StartOwnCluster"),
            (facts(MachineRole::Worker), "Save StartWorker"),
            (failed(MachineRole::Worker), "Save StartWorker"),
            (JoinPlanInput { is_running: true, ..facts(MachineRole::Worker) }, "another process uses"),
            (facts(MachineRole::Learner), "Save StartLearner"),
            (facts(MachineRole::ControlPlane), "Save StartControlPlane"),
            (
                JoinPlanInput { is_hash_known: false, ..facts(MachineRole::ControlPlane) },
                "`cluster leave` ends that",
            ),
            (facts(MachineRole::Enrolling), "was interrupted"),
            (
                facts_with_token(MachineRole::Enrolling),
                "DiscardKeys RemoveLeftovers RequestCertificate RecordCluster Save StartWorker",
            ),
            (facts_with_token(MachineRole::Leaving), "`cluster leave` was interrupted"),
        ] {
            assert_plan(&JoinPlanInput { force, ..facts }, expected);
        }
    }
}

#[test]
fn control_plane_join_replaces_only_unreachable_member_without_node() {
    let with = |facts, conflicts: &[(bool, bool)]| {
        let conflict = |&(is_listening, has_node)| ConflictingEtcdMember {
            id: "7".into(),
            name: "old".into(),
            address: [192, 0, 2, 2].into(),
            is_listening,
            has_node,
        };
        JoinPlanInput {
            control_plane: ControlPlaneJoinOutcome::Available(conflicts.iter().map(conflict).collect()),
            ..facts
        }
    };
    for (facts, expected) in [
        (
            with(facts_with_token(MachineRole::New), &[]),
            "RemoveLeftovers RecordCluster WriteMembership WriteKeys Save StartLearner",
        ),
        (with(facts(MachineRole::Worker), &[]), "WriteMembership WriteKeys Save StartLearner"),
        (with(facts(MachineRole::ControlPlane), &[(true, true)]), "Save StartControlPlane"),
        (
            with(facts_with_token(MachineRole::New), &[(false, false)]),
            "RemoveLeftovers RecordCluster RemoveMember WriteMembership WriteKeys Save StartLearner",
        ),
        (with(facts_with_token(MachineRole::New), &[(false, true)]), "kubectl delete node old"),
        (with(facts_with_token(MachineRole::New), &[(false, false), (true, false)]), "it is running"),
        (
            JoinPlanInput { has_store: true, ..with(facts_with_token(MachineRole::New), &[]) },
            "data of an earlier cluster",
        ),
        (
            JoinPlanInput {
                control_plane: ControlPlaneJoinOutcome::Failed(ErrorKind::Unreachable, "no quorum".into()),
                ..facts_with_token(MachineRole::New)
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
    const FOLLOW: &str = "RequestCertificate RecordCluster Save StartWorker";
    let other_ranges = || DiscoveryOutcome::Verified {
        server: "s".into(),
        node: ExistingNodeOwnership::Absent,
        has_other_ranges: true,
    };
    let cases: [(&dyn Fn() -> DiscoveryOutcome, &str, &str); 6] = [
        (&|| verified(ExistingNodeOwnership::Own), AGAIN, AGAIN),
        (&|| verified(ExistingNodeOwnership::Absent), "--force", FOLLOW),
        (&|| verified(ExistingNodeOwnership::Unattributed), "--force", FOLLOW),
        (&|| verified(ExistingNodeOwnership::Foreign), "is another cluster", "is another cluster"),
        (&other_ranges, "is another cluster", "is another cluster"),
        (&|| DiscoveryOutcome::Failed(ErrorKind::Unreachable, "no answer".into()), "no answer", "no answer"),
    ];
    for (discovery, plain, forced) in cases {
        for (force, expected) in [(false, plain), (true, forced)] {
            assert_plan(
                &JoinPlanInput {
                    is_hash_known: false,
                    discovery: discovery(),
                    force,
                    ..facts(MachineRole::Worker)
                },
                expected,
            );
        }
    }
    // A worker that already trusted the new CA, and missed only the later rotation steps.
    assert_plan(&facts_with_token(MachineRole::Worker), AGAIN);

    // The identities outrank the CA, in both directions.
    for (other, is_hash_known, force, expected) in
        [("own", false, false, AGAIN), ("other", true, false, "--force"), ("other", true, true, FOLLOW)]
    {
        let clusters = Some(ClusterIds { own: "own".into(), discovered: other.into() });
        assert_plan(
            &JoinPlanInput { clusters, is_hash_known, force, ..facts_with_token(MachineRole::Worker) },
            expected,
        );
    }
}

#[test]
fn join_classifies_node_by_trusted_cas_annotation() {
    let dir = tempfile::tempdir().unwrap();
    let pki = kube_api::pki::Pki::open(dir.path(), jiff::Timestamp::now()).unwrap();
    let own = short_hash(KeyHash::of_certificate(pki.ca_pem()).unwrap().to_string().as_bytes());
    assert!(classify_node(Some(&format!("00000000,{own}")), pki.ca_pem()) == ExistingNodeOwnership::Own);
    assert!(classify_node(Some("00000000"), pki.ca_pem()) == ExistingNodeOwnership::Foreign);
    assert!(classify_node(None, pki.ca_pem()) == ExistingNodeOwnership::Unattributed);
}

/// Reads the plan input for `cluster join` without arguments from a real data directory.
fn observed_facts(dir: &Path) -> JoinPlanInput {
    local_facts(&MachineConfig::new(dir), &PersistedJoinState::read(dir).unwrap(), &JoinRequest::default())
}

/// Applies at most `limit` steps of a join to a simulated cluster. Returns whether the join completed.
async fn join(dir: &Path, target: MachineRole, limit: usize) -> bool {
    let mut facts = observed_facts(dir);
    if facts.joined_server.is_none() {
        facts.discovery = verified(ExistingNodeOwnership::Absent);
    }
    let control_plane = (target == MachineRole::Learner).then(|| {
        facts.control_plane = ControlPlaneJoinOutcome::Available(Vec::new());
        let membership = ControlPlaneMembership::example().for_joining_node("two", [192, 0, 2, 2].into());
        ControlPlaneJoinData { keys: SharedKeys::default(), membership, epochs: Vec::new() }
    });
    let steps = plan(&facts).unwrap();
    let enrollment = DiscoveredJoinData { joined: JoinRecord::example(), cluster: None, control_plane };
    let executor =
        JoinExecutor { machine: &MachineConfig::new(dir), request: &JoinRequest::default(), enrollment };
    for step in steps.iter().take(limit).filter(|step| **step != JoinStep::RequestCertificate) {
        executor.apply(step.clone(), &Reporter::logged()).await.unwrap();
    }
    limit >= steps.len()
}

#[tokio::test]
async fn interrupted_join_resumes_and_never_starts_as_wrong_node_type() {
    for (before, target) in [
        (MachineRole::New, MachineRole::Worker),
        (MachineRole::New, MachineRole::Learner),
        (MachineRole::Worker, MachineRole::Learner),
    ] {
        for limit in 0.. {
            let temp_dir = before.example_dir();
            let case = format!("{before:?} to {target:?} after {limit} steps");
            let dir = temp_dir.path();
            let is_done = join(temp_dir.path(), target, limit).await;
            let role = PersistedJoinState::read(dir).unwrap().role;
            let has_keys = dir.join("pki/ca.key").exists();
            assert_eq!(refuse_joined(dir).is_ok(), role == MachineRole::New, "{case}");
            match plan(&observed_facts(dir)).ok().and_then(|mut steps| steps.pop()) {
                Some(start) => {
                    assert_eq!(
                        start,
                        if has_keys { JoinStep::StartLearner } else { JoinStep::StartWorker },
                        "{case}"
                    )
                }
                None => assert!(
                    role == MachineRole::Enrolling || (role == MachineRole::New && !has_keys),
                    "{case}"
                ),
            }
            assert!(join(dir, target, usize::MAX).await);
            assert_eq!(PersistedJoinState::read(dir).unwrap().role, target, "{case}");
            if is_done {
                break;
            }
        }
    }
}

#[tokio::test]
async fn worker_join_removes_leftover_ca_keys_and_stale_cluster_files() {
    let temp_dir = MachineRole::New.example_dir();
    let dir = temp_dir.path();
    join(dir, MachineRole::Learner, 4).await;
    assert!(dir.join("pki/ca.key").exists());
    let leftovers = ["node.json", "ranges.json", "settings.json"];
    for file in leftovers.iter() {
        std::fs::write(dir.join(file), "{}").unwrap();
    }
    join(dir, MachineRole::Worker, usize::MAX).await;
    assert_eq!(PersistedJoinState::read(dir).unwrap().role, MachineRole::Worker);
    assert!(leftovers.iter().chain(&["pki"]).all(|file| !dir.join(file).exists()));
}

#[tokio::test]
async fn join_dry_run_changes_nothing() {
    let dir = MachineRole::Worker.example_dir();
    let request = JoinRequest { dry_run: true, ..JoinRequest::default() };
    let saved = || std::fs::read(dir.path().join("joined.json")).unwrap();
    let before = saved();
    let mut machine = MachineConfig::new(dir.path());
    machine.node.kubelet_port = Some(1);
    assert!(matches!(super::run(&machine, &request, &Progress::logged()).await, Ok(JoinOutcome::Nothing)));
    assert!(saved() == before && !dir.path().join("lock").exists());
    let missing = dir.path().join("missing");
    assert!(
        super::run(&MachineConfig::new(&missing), &request, &Progress::logged()).await.is_err()
            && !missing.exists()
    );
}

#[tokio::test]
async fn used_join_input_blocks_no_start_and_new_input_must_be_verified() {
    let request = |digit: &str| JoinRequest {
        address: Some("127.0.0.1:1".into()),
        token: "abcdef.0123456789abcdef".parse().ok(),
        ca_hash: format!("sha256:{}", digit.repeat(64)).parse().ok(),
        dry_run: true,
        ..JoinRequest::default()
    };
    let dir = MachineRole::Worker.example_dir();
    std::fs::remove_file(dir.path().join("kubelet/pki/kubelet-client-current.pem")).unwrap();
    let start =
        async |digit| super::run(&MachineConfig::new(dir.path()), &request(digit), &Progress::logged()).await;

    assert!(start("0").await.is_ok(), "an earlier release may have used it");
    JoinRecord::update(dir.path(), |joined| joined.mark_used(&request("0"))).unwrap();
    assert!(start("0").await.is_ok());
    assert!(start("1").await.is_err_and(|error| error.to_string().contains("could not be verified")));
}
