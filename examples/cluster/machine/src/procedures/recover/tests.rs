use std::path::Path;

use kube_store::raft::{LocalNetwork, RaftConfig, RaftStore};
use tokio::net::TcpSocket;

use super::plan::RecoverStep;
use super::*;
use crate::components::certificates::write_all;
use crate::components::ha;
use crate::components::ha::peers::example;
use crate::procedures::report::Reporter;
use crate::procedures::testing::checked_text;
use crate::resolve::specs::CertificatesSpec;

fn facts(member: LocalMemberState) -> RecoveryPlanInput {
    RecoveryPlanInput { member, has_epoch: false, is_running: false, force: false }
}

#[test]
fn recover_is_refused_unless_quorum_is_lost() {
    type RecoverTestCase = (fn() -> LocalMemberState, &'static str, &'static str);
    let rows: [RecoverTestCase; 7] = [
        // Covers a new machine, a worker, and a single control plane node.
        (|| LocalMemberState::None, "holds no member", "holds no member"),
        (|| LocalMemberState::Removed, "was removed", "was removed"),
        (|| LocalMemberState::HasQuorum, "has a quorum", "has a quorum"),
        (|| LocalMemberState::NoQuorum(example("qq")), "has a quorum", "has a quorum"),
        (|| LocalMemberState::NoQuorum(example("rs")), "are a quorum", ""),
        (|| LocalMemberState::NoQuorum(example("??")), "cannot tell", ""),
        (|| LocalMemberState::NoQuorum(example("ss")), "", ""),
    ];
    for (member, plain, forced) in rows {
        for (force, expected) in [(false, plain), (true, forced)] {
            let outcome = |force| plan(&RecoveryPlanInput { force, ..facts(member()) });
            let refusal =
                outcome(force).err().map(|refusal| checked_text(refusal, outcome(true))).unwrap_or_default();
            assert!(
                refusal.contains(expected) && refusal.is_empty() == expected.is_empty(),
                "{:?}: {refusal}",
                member()
            );
        }
    }
}

#[test]
fn recover_advances_fencing_epoch_unless_resuming_interrupted_run() {
    for (peers, has_epoch, fences) in
        [("ss", false, true), ("ss", true, true), ("", false, true), ("", true, false)]
    {
        let steps =
            plan(&RecoveryPlanInput { has_epoch, ..facts(LocalMemberState::NoQuorum(example(peers))) })
                .unwrap();
        assert_eq!(steps.contains(&RecoverStep::AdvanceEpoch), fences, "{peers:?} {has_epoch}");
    }
}

/// Creates a stopped member of a three-member control plane, whose API server would listen on `port`.
async fn survivor(dir: &Path, has_joined: bool, port: u16) -> MachineConfig {
    let mut machine = MachineConfig::new(dir);
    machine.node.name = Some("one".into());
    machine.node.ips = vec![[192, 0, 2, 1].into()];
    machine.control_plane.secure_port = Some(port);
    write_all(&CertificatesSpec::detect(&machine)).unwrap();
    let mut membership = ControlPlaneMembership::example();
    membership.secure_port = port;
    membership.votes = true;
    membership.sponsor = has_joined.then_some([192, 0, 2, 2].into());
    membership.write(dir).unwrap();
    let engine = store::open(dir).await.unwrap();
    let network = LocalNetwork::default();
    drop(RaftStore::open(engine, RaftConfig::member(1, 3), network.transport(1)).await.unwrap());
    std::fs::create_dir(machine.manifests()).unwrap();
    machine
}

async fn peer_count(dir: &Path) -> usize {
    let engine = ha::retry(|| store::open(dir)).await.unwrap();
    RaftStore::stored_members(&engine).unwrap().len() - 1
}

/// Plans a recovery in which all peers are stopped, without the step that waits for the API server.
async fn steps(dir: &Path, is_running: bool) -> Vec<RecoverStep> {
    let member = LocalMemberState::NoQuorum(example(&"s".repeat(peer_count(dir).await)));
    let has_epoch = !fence::read_epochs(dir).unwrap().is_empty();
    let mut steps = plan(&RecoveryPlanInput { member, has_epoch, is_running, force: false }).unwrap();
    steps.retain(|step| *step != RecoverStep::WaitForApiServer);
    steps
}

#[tokio::test]
async fn interrupted_recovery_resumes_and_keeps_old_nodes_fenced() {
    // The socket is bound but not listening, so it refuses connections like a stopped API server.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    for (is_running, has_joined) in [(false, false), (true, true)] {
        for done in 0..=7 {
            let temp_dir = tempfile::tempdir().unwrap();
            let dir = temp_dir.path();
            let machine = survivor(dir, has_joined, socket.local_addr().unwrap().port()).await;
            let manifest = machine.manifests().join("etcd.yaml");
            is_running.then(|| std::fs::write(&manifest, "").unwrap());
            let executor = RecoverExecutor::new(machine);
            let first = steps(dir, is_running).await;
            assert_eq!(first.len(), 7);
            for step in first.into_iter().take(done) {
                executor.apply(step, &Reporter::logged()).await.unwrap();
            }
            let is_recovered = peer_count(dir).await == 0;
            assert!(!is_recovered || !fence::read_epochs(dir).unwrap().is_empty(), "after {done} steps");
            assert!(!(is_recovered && manifest.exists()) || fence::epoch_in_certificate(dir).is_some());
            // Move the backups aside, because two backups taken in the same second have the same name.
            _ = std::fs::rename(dir.join("backups"), dir.join("earlier"));
            for step in steps(dir, is_running).await {
                executor.apply(step, &Reporter::logged()).await.unwrap();
            }
            assert_recovered(dir).await;
            assert_eq!(manifest.exists(), is_running);
        }
    }
}

async fn assert_recovered(dir: &Path) {
    let epoch = fence::read_epochs(dir).unwrap().pop().unwrap();
    assert_eq!((peer_count(dir).await, fence::epoch_in_certificate(dir)), (0, Some(epoch)));
    assert!(std::fs::read_to_string(dir.join("admin.kubeconfig")).unwrap().contains(&epoch.server_name()));
    assert_eq!(ControlPlaneMembership::read(dir).unwrap().unwrap().sponsor, None);
    assert!(dir.join("backups").exists() || dir.join("earlier").exists());

    let saved = kube_store::snapshot::save(
        ha::retry(|| store::open(dir)).await.unwrap(),
        tempfile::tempfile().unwrap(),
        kube_store::snapshot::History::Included,
    );
    let revision = saved.await.unwrap();
    let now = jiff::Timestamp::now().as_microsecond();
    assert!((now / 2..=now).contains(&revision), "repeated bumps do not add up: {revision}");
}
