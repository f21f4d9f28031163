//! Tests against in-process clusters.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod};
use kube::Client;
use kube::api::ListParams;
use kube_cluster_compose::{Cluster, objects};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::claim::NodeClaim;
use super::cluster::{ClusterIdentity, ClusterLifetime, set_lifetime};
use super::*;
use crate::config::MachineConfig;
use crate::procedures::admin::adopt_cluster;
use crate::state::history::ClusterBinding;

async fn cluster() -> Cluster {
    Cluster::builder().start().await.unwrap()
}

async fn id(cluster: &Cluster) -> String {
    ClusterIdentity::read(&cluster.admin()).await.unwrap().unwrap().id
}

fn recorded(dir: &Path) -> Option<ClusterBinding> {
    DataDirState::read(dir).unwrap().cluster
}

/// Returns a client of whichever server `target` holds.
fn switchable(target: &Arc<Mutex<Client>>) -> Client {
    let target = target.clone();
    let send = move |request| {
        let client = target.lock().clone();
        async move { client.send(request).await }
    };
    Client::new(tower::service_fn(send), "default")
}

#[tokio::test(start_paused = true)]
async fn gate_withholds_replaced_cluster_until_adoption() {
    let dir = tempfile::tempdir().unwrap();
    let (first, second) = (cluster().await, cluster().await);
    let server = Arc::new(Mutex::new(first.admin()));
    let client = RequestGate::new(ClusterCheck::adopting(dir.path(), "n"), switchable(&server))
        .wrap(switchable(&server));

    let pods = objects::all::<Pod>(&client);
    pods.list(&ListParams::default()).await.unwrap();
    assert_eq!(recorded(dir.path()), Some(ClusterBinding::Id(id(&first).await)));

    *server.lock() = second.admin();
    let error = pods.list(&ListParams::default()).await.unwrap_err();
    let expected = ClusterMismatch::Foreign { own: id(&first).await, other: id(&second).await };
    assert_eq!(ClusterMismatch::in_error(&error), Some(&expected));

    let map = json!({"metadata": {"name": "stray"}});
    objects::create(&objects::namespaced::<ConfigMap>(&client, "default"), map).await.unwrap_err();
    let maps = objects::namespaced::<ConfigMap>(&second.admin(), "default");
    assert!(maps.get_opt("stray").await.unwrap().is_none());

    adopt_cluster(dir.path(), Some(&id(&second).await)).unwrap();
    pods.list(&ListParams::default()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn earlier_release_adopts_only_cluster_that_knows_its_pods() {
    let dir = tempfile::tempdir().unwrap();
    let (own, other) = (cluster().await, cluster().await);
    let pods = objects::namespaced::<Pod>(&own.admin(), "kube-system");
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
    objects::create(&pods, json!({"metadata": {"name": "p"}, "spec": spec})).await.unwrap();

    let uid = pods.get("p").await.unwrap().metadata.uid.unwrap();
    std::fs::create_dir_all(dir.path().join("kubelet/pods").join(uid)).unwrap();
    let check = ClusterCheck::adopting(dir.path(), "n");

    let refusal = check.run(&other.admin()).await.unwrap_err().to_string();
    assert!(refusal.contains(&format!("`cluster adopt {}`", id(&other).await)), "{refusal}");
    assert_eq!(recorded(dir.path()), None);

    check.run(&own.admin()).await.unwrap();
    assert_eq!(recorded(dir.path()), Some(ClusterBinding::Id(id(&own).await)));
}

#[tokio::test(start_paused = true)]
async fn worker_follows_each_cluster_of_memory_store() {
    let dir = tempfile::tempdir().unwrap();
    let check = ClusterCheck::adopting(dir.path(), "n");

    for _ in 0..2 {
        let cluster = cluster().await;
        set_lifetime(cluster.admin(), ClusterLifetime::Ephemeral).await.unwrap();
        check.run(&cluster.admin()).await.unwrap();
        assert_eq!(recorded(dir.path()), Some(ClusterBinding::Any));
    }
}

async fn renew_lease(admin: &Client, second: u64) {
    let time = format!("2026-01-01T00:{:02}:00.000000Z", second % 60);
    let lease = json!({"metadata": {"name": "n"}, "spec": {"leaseDurationSeconds": 40, "renewTime": time}});
    objects::put(&objects::namespaced::<Lease>(admin, "kube-node-lease"), lease).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn clone_stands_down_while_lease_is_renewed_and_takes_over_afterwards() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster().await;
    let admin = cluster.admin();
    let claim = json!({"dataDir": "", "boot": "other", "address": "192.0.2.1"}).to_string();
    let node = json!({"metadata": {"name": "n", "annotations": {"cluster.local/machine": claim}}});
    objects::create(&objects::all::<Node>(&admin), node).await.unwrap();
    renew_lease(&admin, 0).await;

    let mut config = MachineConfig::new(dir.path());
    config.node.name = Some("n".into());
    config.node.ips = vec![[192, 0, 2, 2].into()];
    let clone = LocalNode::detect(&config);

    let original = async {
        let mut count = 0;
        loop {
            count += 1;
            sleep(Duration::from_secs(10)).await;
            renew_lease(&admin, count).await;
        }
    };
    let (claim, is_held) = NodeClaim::new(admin.clone(), &clone);
    let refusal = tokio::select! {
        refusal = claim.run() => refusal.to_string(),
        () = original => unreachable!(),
    };
    assert!(
        refusal.contains("192.0.2.1") && refusal.contains("192.0.2.2") && !*is_held.borrow(),
        "{refusal}"
    );
    assert!(DataDirState::read(dir.path()).unwrap().refusal.is_some());

    let started = Instant::now();
    let (claim, mut is_held) = NodeClaim::new(admin.clone(), &clone);
    tokio::spawn(claim.run());
    is_held.wait_for(|is_held| *is_held).await.unwrap();
    assert!(started.elapsed() >= Duration::from_secs(25));
    assert_eq!(DataDirState::read(dir.path()).unwrap().refusal, None);
}
