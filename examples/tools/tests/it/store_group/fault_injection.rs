//! Injects consistency faults to verify that the workload and the checker detect them.

use std::sync::Arc;

use kube_store::internal::simulation::{FaultyStore, StoreFault};
use kube_store::{EtcdServer, EtcdStore, Member};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::checker::{ConsistencyViolation, ExpectedViolationPredicate};
use super::cluster::{StoreCluster, run};
use super::workload::{ReadWriteWatchWorkload, read_histories};
use super::{WRITES_PER_FAULT, run_in_namespaces};

/// Starts an etcd proxy in front of a member that injects the given fault, and returns the proxy's URL.
async fn start_faulty_proxy(endpoint: &str, fault: StoreFault) -> String {
    let backend = EtcdStore::connect(endpoint).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = EtcdServer::new(Arc::new(FaultyStore::new(Arc::new(backend), fault)), Member::default());
    tokio::spawn(server.serve(listener, CancellationToken::new()));
    url
}

#[test]
fn checker_detects_faults_injected_by_proxy() {
    run_in_namespaces("fault_injection::checker_detects_faults_injected_by_proxy", async {
        let cluster = StoreCluster::start().await;
        let cases: [(StoreFault, ExpectedViolationPredicate); 5] = [
            (StoreFault::LoseWrite, |violation| matches!(violation, ConsistencyViolation::LostWrite(_))),
            (StoreFault::StaleRead, |violation| matches!(violation, ConsistencyViolation::StaleRead(_))),
            (StoreFault::SkipEvent, |violation| matches!(violation, ConsistencyViolation::Watch(_))),
            (StoreFault::Twice, |violation| matches!(violation, ConsistencyViolation::Watch(_))),
            (StoreFault::BackInTime, |violation| matches!(violation, ConsistencyViolation::Watch(_))),
        ];
        for (fault, is_expected) in cases {
            let mut endpoints = Vec::new();
            for endpoint in cluster.endpoints() {
                endpoints.push(start_faulty_proxy(&endpoint, fault).await);
            }
            // The checker needs each key to be written once, but every workload run uses the same keys.
            cluster.etcdctl(0, &["del", "/load/", "--prefix"]).await;
            let load = ReadWriteWatchWorkload::start(endpoints);
            load.wait_for_writes(WRITES_PER_FAULT).await;
            let observations = load.stop().await;
            let result = observations.check(&read_histories(&cluster.endpoints()).await);
            let violation = result.expect_err(&format!("{fault:?} is not seen"));
            assert!(is_expected(&violation), "{fault:?}: {violation}");
        }
    });
}

/// A member restored from an old copy of its disk forgets entries that it acknowledged. With a previously
/// partitioned member it forms a quorum that has lost those writes.
#[test]
fn checker_detects_lost_writes_after_disk_rollback() {
    run_in_namespaces("fault_injection::checker_detects_lost_writes_after_disk_rollback", async {
        let mut cluster = StoreCluster::start().await;
        let rolled_back = cluster.find_member(true).await;
        let partitioned = cluster.find_member(false).await;
        let third = (0..super::cluster::CLUSTER_SIZE)
            .find(|member| ![rolled_back, partitioned].contains(member))
            .unwrap();
        let load = ReadWriteWatchWorkload::start(cluster.endpoints());
        load.wait_for_writes(WRITES_PER_FAULT).await;
        let data = cluster.data_dir(rolled_back);
        let copy = cluster.temp_dir().join("copy");
        cluster.stop(rolled_back).await;
        run(&format!("cp -a {} {}", data.display(), copy.display()));
        cluster.spawn(rolled_back);
        cluster.wait_in_sync().await;
        cluster.partition(partitioned);
        load.wait_for_writes(WRITES_PER_FAULT).await;
        cluster.kill(third).await;
        cluster.kill(rolled_back).await;
        std::fs::remove_dir_all(&data).unwrap();
        std::fs::rename(&copy, &data).unwrap();
        cluster.reconnect(partitioned);
        cluster.spawn(rolled_back);
        let remaining: Vec<String> =
            [rolled_back, partitioned].map(|member| cluster.endpoints().swap_remove(member)).into();
        cluster.wait_for_endpoints(&remaining).await;
        load.wait_for_writes(WRITES_PER_FAULT).await;
        let observations = load.stop().await;
        let violation = observations.check(&read_histories(&remaining).await).unwrap_err();
        assert!(matches!(violation, ConsistencyViolation::LostWrite(_)), "{violation}");
    });
}
