//! Tests `Machine`, with simulated containers. They have their own binary, because a machine pins its node IP for
//! the whole process.
#![expect(clippy::unwrap_used, reason = "tests report by panicking")]
#![allow(clippy::print_stderr, reason = "the fixture shows the log of a failed test")]

#[path = "../it/operations/machine.rs"]
#[expect(dead_code, reason = "these tests use only a part of the fixture")]
mod fixture;

mod custom_runtime;
mod custom_store;
mod error_kinds;
mod leave;
mod machine_checks;
mod memory;
mod restart;
mod shared_store;

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt};
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::Api;
use kube_cluster::machine::admin::{ClusterAdminAccess, JoinRole, StatusReport};
use kube_cluster::machine::procedure::{
    Backup, CaRotationPhase, CaRotationProcedure, LeaveProcedure, Restore,
};
use kube_cluster::machine::{
    CustomBackends, Error, ErrorKind, Machine, MachineConfig, MachineHealth, RuntimeChoice,
};
use kube_store::{EmbeddedStore, Store};

use fixture::{MachineFixture, wait_until};

const TIMEOUT: Duration = Duration::from_secs(300);

fn config(host: &MachineFixture, name: &str) -> MachineConfig {
    let mut config = MachineConfig::new(host.path("data"));
    config.node.name = Some(name.to_owned());
    config.node.runtime = Some(RuntimeChoice::Fake);
    config.control_plane.demo = false;
    config
}

/// Joins a worker to the machine of `host`, which must have the second address 192.0.2.11.
async fn join_worker(host: &MachineFixture, mut config: MachineConfig) -> Machine {
    let access = ClusterAdminAccess::new(host.path("data"), None);
    let token = access.issue_token(JoinRole::Worker, Duration::from_hours(1), None).await.unwrap();

    config.node.kubelet_port = Some(10251);
    config.node.ips = vec![[192, 0, 2, 11].into()];
    Machine::join(config, token.request).await.unwrap()
}

async fn wait_for_condition(changes: impl Stream<Item = MachineHealth>, reason: &str) {
    let found = changes.any(async |health| health.conditions.iter().any(|it| it.reason == reason));
    assert_eq!(tokio::time::timeout(TIMEOUT, found).await, Ok(true), "{reason}");
}

async fn check_immediate_start_after_stop(backends: CustomBackends) {
    let Some(host) = MachineFixture::new().await else { return };
    let mut config = config(&host, "one");
    config.backends = backends;
    config.roles.kubelet_arg = vec!["max-pods=50".to_owned()];

    let machine = Machine::start(config.clone()).await.unwrap();
    let maps = Api::<ConfigMap>::default_namespaced(machine.client());
    let _open_watch = maps.watch(&Default::default(), "0").await.unwrap();
    host.kubectl("create configmap kept").unwrap();
    assert_eq!(host.kubectl("get node one -o jsonpath={.status.capacity.pods}").unwrap(), "50");

    let second = Machine::start(config.clone()).await.unwrap_err();
    assert!(second.to_string().contains("another process uses"), "{second:?}");
    assert_eq!(second.kind(), ErrorKind::DataDirInUse);

    machine.stop().await.unwrap();
    let machine = Machine::start(config).await.unwrap();
    assert!(host.has_object("configmap/kept"));
    assert!(maps.get("kept").await.unwrap_err().to_string().contains("has stopped"));
    machine.stop().await.unwrap();
}

#[tokio::test]
async fn machine_starts_again_at_once_after_stop() {
    check_immediate_start_after_stop(CustomBackends::default()).await;
}

#[tokio::test]
async fn machine_closes_custom_store_on_stop() {
    let backends = CustomBackends::default().store(|dir| async move {
        let store = EmbeddedStore::open(dir.join("objects"), Default::default()).await?;
        Ok(Arc::new(store) as Arc<dyn Store>)
    });
    check_immediate_start_after_stop(backends).await;
}

#[tokio::test]
async fn machine_restarts_in_process_for_new_ca_and_streams_health() {
    let Some(host) = MachineFixture::new().await else { return };
    let starts = Arc::new(AtomicUsize::new(0));
    let counter = starts.clone();
    let mut config = config(&host, "one");
    config.backends = CustomBackends::default().wrap_store(move |store| {
        counter.fetch_add(1, Ordering::SeqCst);
        store
    });

    let machine = Machine::start(config).await.unwrap();
    assert!(host.path("data/health.sock").exists(), "`cluster status` would say that it is starting");

    let nodes = Api::<Node>::all(machine.client());
    let starts_before = starts.load(Ordering::SeqCst);
    // A first start records its keys just after it has become ready.
    wait_until(|| host.shell("grep -q 'isReady.: *true' data/state.json").is_ok()).await;

    let keys = host.path("keys.json");
    CaRotationProcedure::write_keys(&keys).unwrap();
    let mut rotation = CaRotationProcedure::default();
    rotation.data_dir = host.path("data");
    rotation.execute(CaRotationPhase::Trust(keys)).await.unwrap();
    assert!(starts.load(Ordering::SeqCst) > starts_before);
    nodes.get("one").await.unwrap();
    assert!(machine.is_ready());

    fs::write(host.path("data/addons/broken.yaml"), "a: [").unwrap();
    wait_for_condition(machine.health_changes(), "AddonFailed").await;
    assert!(!StatusReport::read(&host.path("data")).await.unwrap().healthy);

    let changes = machine.health_changes();
    machine.stop().await.unwrap();
    wait_for_condition(changes, "ProcessStopped").await;
}

#[tokio::test]
async fn worker_joins_with_issued_token_and_needs_force_to_leave_stopped_cluster() {
    let Some(host) = MachineFixture::new().await else { return };
    let first = Machine::start(config(&host, "one")).await.unwrap();

    let neighbor = host.neighbor();
    host.shell("ip address add 192.0.2.11/24 dev eth0").unwrap();
    let worker = join_worker(&host, config(&neighbor, "two")).await;
    Api::<Node>::all(worker.client()).get("two").await.unwrap();

    let leave = |force| {
        let mut leave = LeaveProcedure::default();
        leave.data_dir = neighbor.path("data");
        leave.force = force;
        leave.execute()
    };
    assert!(
        leave(true).await.is_err_and(|error| error.kind() == ErrorKind::Refused),
        "this process runs the worker"
    );

    worker.stop().await.unwrap();
    first.stop().await.unwrap();
    assert!(leave(false).await.is_err_and(|error| error.kind() == ErrorKind::NeedsForce));
}

#[tokio::test]
async fn revoke_token_deletes_only_that_token() {
    let Some(host) = MachineFixture::new().await else { return };
    let machine = Machine::start(config(&host, "one")).await.unwrap();
    let access = ClusterAdminAccess::new(host.path("data"), None);
    let issue = async || access.issue_token(JoinRole::Worker, Duration::from_hours(1), None).await;
    let first = issue().await.unwrap().token;
    let second = issue().await.unwrap().token;

    access.revoke_token(&format!("{}.{}", first.id(), first.secret())).await.unwrap();
    let left = access.tokens().await.unwrap();
    assert_eq!(Vec::from_iter(left.iter().map(|info| info.token.id())), [second.id()]);
    let again = access.revoke_token(first.id()).await.unwrap_err();
    assert!(matches!(again.get_ref().downcast_ref(), Some(kube::Error::Api(status)) if status.code == 404));

    access.revoke_token(second.id()).await.unwrap();
    assert!(access.tokens().await.unwrap().is_empty());
    machine.stop().await.unwrap();
}

#[tokio::test]
async fn machine_starts_from_restored_backup() {
    let Some(host) = MachineFixture::new().await else { return };
    let machine = Machine::start(config(&host, "one")).await.unwrap();
    host.kubectl("create configmap before").unwrap();
    let backup = Backup::new(host.path("data")).execute().await.unwrap();
    host.kubectl("create configmap after").unwrap();
    machine.stop().await.unwrap();

    let mut restore = Restore::default();
    restore.data_dir = host.path("data");
    restore.file = backup.file;
    restore.execute().await.unwrap();

    let machine = Machine::start(config(&host, "one")).await.unwrap();
    let maps = Api::<ConfigMap>::default_namespaced(machine.client());
    assert!(maps.get_opt("before").await.unwrap().is_some());
    assert!(maps.get_opt("after").await.unwrap().is_none());
    machine.stop().await.unwrap();
}

#[tokio::test]
async fn machine_start_names_missing_hook() {
    let Some(host) = MachineFixture::new().await else { return };
    let mut config = config(&host, "one");
    config.node.runtime = Some(RuntimeChoice::Embedded);

    let started = tokio::spawn(Machine::start(config)).await.unwrap();
    assert!(started.as_ref().is_err_and(
        |error| error.kind() == ErrorKind::MissingHook && error.to_string().contains("run_helper")
    ));
    assert!(!host.path("data").exists());
}
