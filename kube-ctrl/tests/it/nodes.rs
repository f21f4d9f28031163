//! Node lifecycle, taint eviction, node IPAM and pod garbage collection tests.

use super::cluster::{ApiServerVariant, TestCluster, on_both};
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use kube_ctrl::Clock;
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Duration;

on_both!(
    unreachable_node_is_tainted_evicts_pods_and_recovers,
    full_node_disruption_evicts_no_pods,
    node_ipam_allocates_distinct_pod_cidrs,
    pod_gc_deletes_orphaned_pods_after_quarantine,
);

fn pod(name: &str, node: &str, seconds: u32) -> Value {
    let tolerate = |key: &str| json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds});
    let tolerations = [tolerate("node.kubernetes.io/not-ready"), tolerate("node.kubernetes.io/unreachable")];
    json!({
        "metadata": {"name": name},
        "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}], "tolerations": tolerations},
    })
}

async fn create_running_pod(cluster: &TestCluster, name: &str, node: &str, seconds: u32) {
    cluster.create::<Pod>(pod(name, node, seconds)).await;
    let conditions = ["Ready", "Initialized"].map(|type_| json!({"type": type_, "status": "True"}));
    let status = json!({"status": {"phase": "Running", "conditions": conditions}});
    cluster.api::<Pod>().patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
}

async fn ready_condition(nodes: &Api<Node>, name: &str) -> (String, String) {
    let conditions = nodes.get(name).await.unwrap().status.unwrap().conditions.unwrap();
    let ready = conditions.into_iter().find(|condition| condition.type_ == "Ready").unwrap();
    (ready.status, ready.reason.unwrap_or_default())
}

fn taints(node: &Node) -> Vec<(String, String)> {
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    taints.map(|taint| (taint.key.clone(), taint.effect.clone())).collect()
}

async fn unreachable_node_is_tainted_evicts_pods_and_recovers(server: ApiServerVariant) {
    let cluster =
        TestCluster::start(server, &["node-lifecycle-controller", "taint-eviction-controller"]).await;
    let nodes: Api<Node> = Api::all(cluster.client.clone());
    cluster.create_node("alive").await;
    cluster.create_node("dead").await;
    cluster.keep_node_alive("alive");
    create_running_pod(&cluster, "safe", "alive", 300).await;
    create_running_pod(&cluster, "lost", "dead", 300).await;

    tokio::time::sleep(Duration::from_secs(45)).await;
    assert_eq!(ready_condition(&nodes, "dead").await.0, "True");
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(ready_condition(&nodes, "dead").await, ("Unknown".into(), "NodeStatusUnknown".into()));
    assert_eq!(ready_condition(&nodes, "alive").await.0, "True");
    let unreachable = "node.kubernetes.io/unreachable".to_owned();
    let expected = [(unreachable.clone(), "NoSchedule".to_owned()), (unreachable, "NoExecute".to_owned())];
    assert_eq!(taints(&nodes.get("dead").await.unwrap()), expected);
    let lost = cluster.api::<Pod>().get("lost").await.unwrap();
    let conditions = lost.status.unwrap().conditions.unwrap();
    let has = |type_: &str, status: &str| conditions.iter().any(|c| c.type_ == type_ && c.status == status);
    // The fake API server replaces lists instead of merging them, which drops the other conditions.
    assert!(
        has("Ready", "False") && (has("Initialized", "True") || matches!(server, ApiServerVariant::Fake))
    );

    tokio::time::sleep(Duration::from_secs(280)).await;
    assert!(cluster.api::<Pod>().get("lost").await.unwrap().metadata.deletion_timestamp.is_none());
    tokio::time::sleep(Duration::from_secs(40)).await;
    let lost = cluster.api::<Pod>().get("lost").await.unwrap();
    assert!(lost.metadata.deletion_timestamp.is_some());
    assert!(
        lost.status
            .unwrap()
            .conditions
            .unwrap()
            .iter()
            .any(|c| c.reason.as_deref() == Some("DeletionByTaintManager"))
    );
    assert!(cluster.api::<Pod>().get("safe").await.unwrap().metadata.deletion_timestamp.is_none());

    cluster.keep_node_alive("dead");
    let body = json!({"status": {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": "2026-01-01T01:00:00Z"}]}});
    nodes.patch_status("dead", &PatchParams::default(), &Patch::Merge(body)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(taints(&nodes.get("dead").await.unwrap()), []);
}

#[tokio::test(start_paused = true)]
async fn node_lifecycle_does_not_race_kubelet_for_pod_readiness() {
    let cluster = TestCluster::start(ApiServerVariant::Recent, &["node-lifecycle-controller"]).await;
    cluster.create_node("down").await;
    create_running_pod(&cluster, "web", "down", 300).await;
    tokio::time::sleep(Duration::from_secs(60)).await;

    let pods = cluster.api::<Pod>();
    let ready = Patch::Merge(json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
    let mut reverted = 0;
    for _ in 0..20 {
        let written = pods.patch_status("web", &PatchParams::default(), &ready).await.unwrap();
        tokio::time::sleep(Duration::from_millis(500)).await;
        reverted += usize::from(pods.get("web").await.unwrap().status != written.status);
    }
    assert!((1..=3).contains(&reverted), "{reverted} times in two monitor periods");
}

async fn full_node_disruption_evicts_no_pods(server: ApiServerVariant) {
    let cluster =
        TestCluster::start(server, &["node-lifecycle-controller", "taint-eviction-controller"]).await;
    cluster.create_node("a").await;
    cluster.create_node("b").await;
    create_running_pod(&cluster, "p", "a", 1).await;
    tokio::time::sleep(Duration::from_secs(3600)).await;
    let nodes: Api<Node> = Api::all(cluster.client.clone());
    for name in ["a", "b"] {
        let node = nodes.get(name).await.unwrap();
        assert!(taints(&node).iter().all(|(_, effect)| effect == "NoSchedule"), "{name}");
        assert_eq!(taints(&node).len(), 1, "{name}");
    }
    assert!(cluster.api::<Pod>().get("p").await.unwrap().metadata.deletion_timestamp.is_none());
}

async fn node_ipam_allocates_distinct_pod_cidrs(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["node-ipam-controller"]).await;
    for name in ["a", "b", "c"] {
        cluster.create_node(name).await;
    }
    let nodes: Api<Node> = Api::all(cluster.client.clone());
    let networks = || async {
        let all = nodes.list(&kube::api::ListParams::default()).await.unwrap().items;
        let mut networks: Vec<String> =
            all.iter().filter_map(|node| node.spec.as_ref()?.pod_cidr.clone()).collect();
        networks.sort();
        networks
    };
    cluster.wait_until("three networks", || async { networks().await.len() == 3 }).await;
    assert_eq!(networks().await, ["10.244.0.0/24", "10.244.1.0/24", "10.244.2.0/24"]);
}

async fn pod_gc_deletes_orphaned_pods_after_quarantine(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["pod-garbage-collector-controller"]).await;
    cluster.create_node("here").await;
    create_running_pod(&cluster, "kept", "here", 300).await;
    create_running_pod(&cluster, "orphan", "gone", 300).await;
    tokio::time::sleep(Duration::from_secs(35)).await;
    assert!(cluster.api::<Pod>().get_opt("orphan").await.unwrap().is_some());
    cluster
        .wait_until("the orphan is gone", || async {
            cluster.api::<Pod>().get_opt("orphan").await.unwrap().is_none()
        })
        .await;
    assert!(cluster.api::<Pod>().get_opt("kept").await.unwrap().is_some());
    Api::<Node>::all(cluster.client.clone()).delete("here", &DeleteParams::default()).await.unwrap();
    cluster
        .wait_until("so is the other", || async {
            cluster.api::<Pod>().get_opt("kept").await.unwrap().is_none()
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn wall_clock_jump_affects_neither_node_readiness_nor_toleration_time() {
    thread_local!(static HOURS: Cell<i64> = const { Cell::new(0) });
    let clock = Clock::anchored("2026-01-01T00:00:00Z".parse().unwrap());
    let clock = clock.with_steps(|| SignedDuration::from_hours(HOURS.get()));
    let controllers = ["node-lifecycle-controller", "taint-eviction-controller"];
    let cluster =
        TestCluster::with_client(ApiServerVariant::Fake.admin(clock).await, None, clock, &controllers).await;
    cluster.create_node("alive").await;
    cluster.create_node("dead").await;
    cluster.keep_node_alive("alive");
    create_running_pod(&cluster, "lost", "dead", 300).await;
    let is_evicted =
        async || cluster.api::<Pod>().get("lost").await.unwrap().metadata.deletion_timestamp.is_some();
    for hours in [3, -3, 24, 48, -24] {
        tokio::time::sleep(Duration::from_secs(61)).await;
        HOURS.set(hours);
    }
    assert!(!is_evicted().await);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(is_evicted().await);
    let events = cluster.events().await;
    assert!(!events.iter().any(|event| event.contains("alive") && event.contains("NotReady")), "{events:?}");
}

async fn patch_node(cluster: &TestCluster, patch: Value) -> Node {
    let nodes: Api<Node> = Api::all(cluster.client.clone());
    nodes.patch("n", &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();
    nodes.patch_status("n", &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(20)).await;
    nodes.get("n").await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn toleration_time_starts_with_the_taint_that_limits_it() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &["taint-eviction-controller"]).await;
    cluster.create_node("n").await;
    let mut tolerant = pod("p", "n", 30);
    tolerant["spec"]["tolerations"][0] = json!({"key": "dedicated", "operator": "Exists"});
    cluster.create::<Pod>(tolerant).await;
    let taints =
        ["dedicated", "node.kubernetes.io/unreachable"].map(|key| json!({"key": key, "effect": "NoExecute"}));

    for (count, is_evicted) in [(1, false), (2, false), (1, false), (2, false), (2, true)] {
        patch_node(&cluster, json!({"spec": {"taints": taints[..count]}})).await;
        assert_eq!(cluster.list::<Pod>().await[0].metadata.deletion_timestamp.is_some(), is_evicted);
    }

    assert!(
        cluster.events().await.contains(&"TaintManagerEviction Cancelling deletion of Pod default/p".into())
    );
    assert_eq!(json!(cluster.list::<Pod>().await[0].status)["conditions"][0]["observedGeneration"], 1);
}

#[tokio::test(start_paused = true)]
async fn taint_eviction_outlasts_deleted_node_unless_it_registers_again() {
    for registers_again in [false, true] {
        let cluster = TestCluster::start(ApiServerVariant::Real, &["taint-eviction-controller"]).await;
        cluster.create_node("n").await;
        cluster.create::<Pod>(pod("p", "n", 30)).await;
        let taint = json!({"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"});
        patch_node(&cluster, json!({"spec": {"taints": [taint]}})).await;

        Api::<Node>::all(cluster.client.clone()).delete("n", &DeleteParams::default()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(2)).await;
        if registers_again {
            cluster.leases().delete("n", &DeleteParams::default()).await.unwrap();
            cluster.create_node("n").await;
        }
        tokio::time::sleep(Duration::from_secs(20)).await;

        let is_cancelled = cluster.events().await.iter().any(|event| event.contains("Cancelling deletion"));
        assert_eq!(is_cancelled, registers_again);
        assert_eq!(cluster.list::<Pod>().await[0].metadata.deletion_timestamp.is_none(), registers_again);
    }
}

#[tokio::test(start_paused = true)]
async fn taint_eviction_keeps_finished_pods() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &["taint-eviction-controller"]).await;
    cluster.create_node("n").await;
    cluster.create::<Pod>(pod("p", "n", 300)).await;
    let finished = Patch::Merge(json!({"status": {"phase": "Succeeded"}}));
    cluster.api::<Pod>().patch_status("p", &PatchParams::default(), &finished).await.unwrap();

    patch_node(&cluster, json!({"spec": {"taints": [{"key": "a", "effect": "NoExecute"}]}})).await;
    assert_eq!(cluster.list::<Pod>().await[0].metadata.deletion_timestamp, None);
}

#[tokio::test(start_paused = true)]
async fn pods_stay_ready_on_node_that_reports_not_ready() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &["node-lifecycle-controller"]).await;
    cluster.create_node("n").await;
    create_running_pod(&cluster, "p", "n", 300).await;
    let before = cluster.list::<Pod>().await;

    patch_node(&cluster, json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}})).await;
    assert_eq!(cluster.list::<Pod>().await, before);
}

#[tokio::test(start_paused = true)]
async fn node_lifecycle_copies_beta_labels_and_reports_removal() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &["node-lifecycle-controller"]).await;
    cluster.create_node("n").await;
    let node = patch_node(&cluster, json!({"metadata": {"labels": {"kubernetes.io/os": "linux"}}})).await;
    assert_eq!(node.metadata.labels.unwrap()["beta.kubernetes.io/os"], "linux");

    Api::<Node>::all(cluster.client.clone()).delete("n", &DeleteParams::default()).await.unwrap();
    super::faults::settle().await;
    assert!(cluster.events().await.iter().any(|event| event.starts_with("RemovingNode")));
}
