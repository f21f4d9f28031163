//! Tests `Error::kind` with real failures.

use std::fs;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use kube_cluster::machine::admin::{ClusterAdminAccess, JoinRole};
use kube_cluster::machine::{CustomBackends, Error, ErrorKind, Machine, MachineConfig, StoreChoice};
use kube_store::MemoryStore;

use crate::config;
use crate::fixture::{MachineFixture, wait_until};

type Change = fn(&mut MachineConfig);

#[track_caller]
fn assert_failed(started: Result<Machine, Error>, kind: ErrorKind) {
    let error = started.unwrap_err();
    assert_eq!(error.kind(), kind, "{error}");
}

fn with_empty_store(mut config: MachineConfig) -> MachineConfig {
    let open = |_| async { Ok(Arc::new(MemoryStore::new()) as Arc<dyn kube_store::Store>) };
    config.backends = CustomBackends::default().store(open);
    config
}

/// Starts and stops a machine, once it has recorded its store and its keys.
async fn run_once(host: &MachineFixture, config: MachineConfig) {
    let machine = Machine::start(config).await.unwrap();
    wait_until(|| host.shell("grep -q 'isReady.: *true' data/state.json").is_ok()).await;
    machine.stop().await.unwrap();
}

#[tokio::test]
async fn error_kind_names_busy_port() {
    let Some(host) = MachineFixture::new().await else { return };

    // The API server, the kubelet and cluster DNS.
    for port in [6443, 10250, 10053] {
        let _taken = TcpListener::bind(("0.0.0.0", port)).unwrap();
        assert_failed(Machine::start(config(&host, "one")).await, ErrorKind::AddressInUse);
    }
}

#[tokio::test]
async fn error_kind_names_invalid_setting() {
    let Some(host) = MachineFixture::new().await else { return };
    let changes: [Change; 14] = [
        |config| config.cluster.image_gc_high_threshold = Some(200),
        |config| config.cluster.cluster_domain = Some("no domain".into()),
        |config| config.cluster.virtual_ip = Some([192, 0, 2, 10].into()),
        |config| config.ranges.pods = vec!["192.0.0.0/16".parse().unwrap()],
        |config| config.roles.node_label = vec!["no label".into()],
        |config| config.roles.metrics_bind_address = Some([192, 0, 2, 99].into()),
        |config| config.roles.kubelet_arg = vec!["no-such-flag=1".into()],
        |config| config.roles.kubelet_arg = vec!["eviction-soft=memory.available<1Gi".into()],
        |config| config.roles.kube_apiserver_arg = vec!["authorization-mode=NoSuchMode".into()],
        |config| config.roles.kube_apiserver_arg = vec!["enable-admission-plugins=NoSuchPlugin".into()],
        |config| config.roles.kube_apiserver_arg = vec!["audit-policy-file=/no/such/file".into()],
        |config| config.roles.kube_controller_manager_arg = vec!["controllers=no-such-controller".into()],
        |config| config.roles.kube_scheduler_arg = vec!["config=/no/such/file".into()],
        |config| config.roles.kube_proxy_arg = vec!["iptables-masquerade-bit=99".into()],
    ];

    let mut wrong = Vec::new();
    for (index, change) in changes.into_iter().enumerate() {
        let fresh = host.neighbor();
        let mut config = config(&fresh, "one");
        change(&mut config);

        match Machine::start(config).await {
            Err(error) if error.kind() == ErrorKind::InvalidConfig => {}
            Err(error) => wrong.push(format!("{index}: {:?}: {error}", error.kind())),
            Ok(machine) => {
                wrong.push(format!("{index}: started, and stopped with {:?}", machine.stop().await))
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn error_kind_names_conflict_with_data_directory() {
    let Some(host) = MachineFixture::new().await else { return };
    let start = || Machine::start(config(&host, "one"));
    run_once(&host, config(&host, "one")).await;

    assert_failed(Machine::start(with_empty_store(config(&host, "one"))).await, ErrorKind::WrongStore);
    assert_failed(Machine::start(config(&host, "other")).await, ErrorKind::InvalidConfig);

    let mut other_engine = config(&host, "one");
    other_engine.control_plane.store = StoreChoice::RocksDb;
    assert_failed(Machine::start(other_engine).await, ErrorKind::WrongStore);

    fs::write(host.path("data/pki/ca.key"), "damaged").unwrap();
    assert_failed(start().await, ErrorKind::DataLoss);

    fs::remove_dir_all(host.path("data/store")).unwrap();
    assert_failed(start().await, ErrorKind::DataLoss);

    fs::write(host.path("data/state.json"), r#"{"format": 999}"#).unwrap();
    assert_failed(start().await, ErrorKind::NewerFormat);

    fs::write(host.path("data/state.json"), "{").unwrap();
    assert_failed(start().await, ErrorKind::DataLoss);
}

#[tokio::test]
async fn error_kind_names_missing_or_emptied_custom_store() {
    let Some(host) = MachineFixture::new().await else { return };
    let store: Arc<dyn kube_store::Store> = Arc::new(MemoryStore::new());
    let mut custom = config(&host, "one");
    custom.backends = CustomBackends::default().store(move |_| std::future::ready(Ok(store.clone())));

    // The second start finds that the store lasts.
    run_once(&host, custom.clone()).await;
    run_once(&host, custom).await;
    assert_failed(Machine::start(config(&host, "one")).await, ErrorKind::WrongStore);

    let emptied = Machine::start(with_empty_store(config(&host, "one"))).await.unwrap_err();
    assert_eq!(emptied.kind(), ErrorKind::WrongStore, "{emptied}");
}

#[tokio::test]
async fn error_kind_names_unreachable_etcd() {
    let Some(host) = MachineFixture::new().await else { return };
    let mut config = config(&host, "one");
    config.control_plane.store = StoreChoice::Etcd(vec!["http://192.0.2.10:2379".into()]);

    assert_failed(Machine::start(config).await, ErrorKind::Unreachable);
}

#[tokio::test]
async fn error_kind_tells_rejected_token_from_stopped_cluster() {
    let Some(host) = MachineFixture::new().await else { return };
    let first = Machine::start(config(&host, "one")).await.unwrap();
    let access = ClusterAdminAccess::new(host.path("data"), None);
    let token = access.issue_token(JoinRole::Worker, Duration::from_hours(1), None).await.unwrap();

    let neighbor = host.neighbor();
    let join = |request| Machine::join(config(&neighbor, "two"), request);
    let mut request = token.request;
    request.wait = Duration::ZERO;

    let mut unknown = request.clone();
    unknown.token = Some("abcdef.0123456789abcdef".parse().unwrap());
    assert_failed(join(unknown).await, ErrorKind::CredentialsRejected);

    first.stop().await.unwrap();
    assert_failed(join(request).await, ErrorKind::Unreachable);
}
