//! Two control plane nodes over one custom store.

use std::os::fd::AsRawFd;
use std::time::Duration;

use kube_store::{MemoryStore, RangeRequest, StoreExt};

use super::fixture::wait_until;
use super::*;

fn config_with_store(
    host: &MachineFixture,
    name: &str,
    last_octet: u8,
    store: &Arc<dyn Store>,
) -> MachineConfig {
    let store = store.clone();
    let mut config = config(host, name);
    config.node.ips = vec![[192, 0, 2, last_octet].into()];
    config.backends = CustomBackends::default().store(move |_| std::future::ready(Ok(store.clone())));
    config
}

/// Moves this thread to a new host at the other end of the current one's link.
async fn enter_second_host(first_namespace: &fs::File) -> MachineFixture {
    let first = format!("/proc/{}/fd/{}", std::process::id(), first_namespace.as_raw_fd());

    let host = MachineFixture::new().await.unwrap();
    host.shell(&format!(
        "ip link del eth0 && nsenter --net={first} ip link set eth1 netns $$ && ip link set eth1 up \
         && ip address add 192.0.2.11/24 dev eth1 && ip route add default via 192.0.2.1"
    ))
    .unwrap();
    host
}

async fn copy_of(store: &dyn Store) -> Arc<dyn Store> {
    let copy = MemoryStore::new();
    for entry in store.range(RangeRequest::prefix("/")).await.unwrap().kvs {
        copy.put(entry.key, entry.value).await.unwrap();
    }
    Arc::new(copy)
}

#[track_caller]
fn assert_refused(started: Result<Machine, Error>, kind: ErrorKind, cause: &str) {
    let error = started.unwrap_err();
    assert!(error.kind() == kind && error.to_string().contains(cause), "{error:?}");
}

/// The store's task needs another thread while this one waits for a command.
#[tokio::test(flavor = "multi_thread")]
async fn control_plane_joins_only_over_same_store_and_takes_over() {
    let Some(first_host) = MachineFixture::new().await else { return };
    let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
    let first = Machine::start(config_with_store(&first_host, "one", 10, &store)).await.unwrap();
    let access = ClusterAdminAccess::new(first_host.path("data"), None);
    let token = access.issue_token(JoinRole::ControlPlane, Duration::from_hours(1), None).await.unwrap();

    // The open file keeps the link alive after the first machine has stopped.
    let first_namespace = fs::File::open("/proc/thread-self/ns/net").unwrap();
    let host = enter_second_host(&first_namespace).await;
    let second_config = |store| config_with_store(&host, "two", 11, store);
    let copy = copy_of(&*store).await;
    assert_refused(Machine::start(second_config(&store)).await, ErrorKind::Refused, "another API server");
    assert_refused(
        Machine::join(second_config(&copy), token.request.clone()).await,
        ErrorKind::WrongStore,
        "does not see",
    );
    assert!(!host.path("data/pki/ca.key").exists());

    let second = Machine::join(second_config(&store), token.request).await.unwrap();
    first.stop().await.unwrap();
    assert!(host.cluster("token create --print-join-command").unwrap().contains("192.0.2.11:6443"));

    host.kubectl("create deployment web --image=web").unwrap();
    wait_until(|| !host.kubectl("get pods -o jsonpath={..nodeName}").unwrap().is_empty()).await;
    let holders =
        "get -n kube-system leases kube-controller-manager kube-scheduler -o jsonpath={..holderIdentity}";
    assert_eq!(host.kubectl(holders).unwrap(), "two two");

    CaRotationProcedure::write_keys(&host.path("keys.json")).unwrap();
    let rotated = host.cluster("certificate rotate-ca trust keys.json");
    second.stop().await.unwrap();
    rotated.unwrap();

    let empty: Arc<dyn Store> = Arc::new(MemoryStore::new());
    assert_refused(
        Machine::join(second_config(&empty), Default::default()).await,
        ErrorKind::WrongStore,
        "does not hold",
    );
}
