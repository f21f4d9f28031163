//! DaemonSet tests against the fake and the real API server.

use super::cluster::{ApiServerVariant, TestCluster, on_both};
use super::stateful::image_patch;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, Patch, PatchParams};
use serde_json::{Value, json};

on_both!(
    daemonset_runs_one_pod_per_node,
    daemonset_rolling_update_replaces_one_pod_at_a_time,
    daemonset_follows_node_labels_and_replaces_failed_pod
);

pub(crate) fn daemon_set(spec: Value, pod: Value) -> Value {
    let mut template = json!({"metadata": {"labels": {"app": "log"}}, "spec": {"containers": [{"name": "c", "image": "demo:1"}]}});
    pod.as_object().unwrap().iter().for_each(|(name, value)| template["spec"][name] = value.clone());
    let mut set = json!({
        "metadata": {"name": "log"},
        "spec": {"selector": {"matchLabels": {"app": "log"}}, "template": template,
                 "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1}}},
    });
    spec.as_object().unwrap().iter().for_each(|(name, value)| set["spec"][name] = value.clone());
    set
}

/// Returns `<node> <image>` for each pod, sorted.
pub(crate) async fn pod_placements(cluster: &TestCluster) -> Vec<String> {
    let pods: Vec<Pod> = cluster.list().await;
    let describe = |pod: &Pod| {
        let spec = pod.spec.as_ref().unwrap();
        let image = spec.containers[0].image.clone().unwrap();
        format!("{} {image}", spec.node_name.clone().unwrap_or_default())
    };
    let mut all: Vec<String> = pods.iter().map(describe).collect();
    all.sort();
    all
}

pub(crate) async fn is_settled(cluster: &TestCluster, nodes: i32) -> bool {
    let set = cluster.api::<DaemonSet>().get("log").await.unwrap();
    let status = set.status.unwrap_or_default();
    let scheduled = [status.desired_number_scheduled, status.current_number_scheduled, status.number_ready];
    let updated = status.updated_number_scheduled.unwrap_or(0);
    status.observed_generation == set.metadata.generation && scheduled == [nodes; 3] && updated == nodes
}

async fn patch(cluster: &TestCluster, patch: Value) {
    let sets = cluster.api::<DaemonSet>();
    sets.patch("log", &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
}

/// Creates a node and removes the not-ready taint that the API server adds to new nodes.
pub(crate) async fn create_schedulable_node(cluster: &TestCluster, name: &str) {
    cluster.create_node(name).await;
    let ready = Patch::Merge(json!({"spec": {"taints": null}}));
    let nodes: Api<Node> = Api::all(cluster.client.clone());
    nodes.patch(name, &PatchParams::default(), &ready).await.unwrap();
}

async fn daemonset_runs_one_pod_per_node(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["daemonset-controller"]).await;
    cluster.run_pods();
    create_schedulable_node(&cluster, "a").await;
    cluster.create::<DaemonSet>(daemon_set(json!({}), json!({}))).await;
    cluster.wait_until("one pod", || is_settled(&cluster, 1)).await;
    create_schedulable_node(&cluster, "b").await;
    cluster.wait_until("two pods", || is_settled(&cluster, 2)).await;
    assert_eq!(pod_placements(&cluster).await, ["a demo:1", "b demo:1"]);
}

async fn daemonset_rolling_update_replaces_one_pod_at_a_time(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["daemonset-controller"]).await;
    cluster.run_pods();
    for name in ["a", "b", "c"] {
        create_schedulable_node(&cluster, name).await;
    }
    cluster.create::<DaemonSet>(daemon_set(json!({}), json!({}))).await;
    cluster.wait_until("three pods", || is_settled(&cluster, 3)).await;
    patch(&cluster, image_patch("demo:2")).await;
    cluster
        .wait_until("updated", || async {
            let ready = cluster.api::<DaemonSet>().get("log").await.unwrap().status.unwrap().number_ready;
            assert!(ready >= 2, "two at once are gone");
            is_settled(&cluster, 3).await
        })
        .await;
    assert_eq!(pod_placements(&cluster).await, ["a demo:2", "b demo:2", "c demo:2"]);
    patch(&cluster, image_patch("demo:1")).await;
    cluster.wait_until("rolled back", || is_settled(&cluster, 3)).await;
    assert_eq!(cluster.list::<ControllerRevision>().await.len(), 2);
}

async fn daemonset_follows_node_labels_and_replaces_failed_pod(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["daemonset-controller"]).await;
    cluster.run_pods();
    create_schedulable_node(&cluster, "a").await;
    cluster.create::<DaemonSet>(daemon_set(json!({}), json!({"nodeSelector": {"color": "blue"}}))).await;
    tokio::time::sleep(std::time::Duration::from_secs(10)).await;
    assert_eq!(pod_placements(&cluster).await, Vec::<String>::new());
    let nodes: Api<Node> = Api::all(cluster.client.clone());
    let label = async |color: &str| {
        let labels = json!({"metadata": {"labels": {"color": color}}});
        nodes.patch("a", &PatchParams::default(), &Patch::Merge(labels)).await.unwrap();
    };
    label("blue").await;
    cluster.wait_until("a pod", || is_settled(&cluster, 1)).await;
    let first = cluster.list::<Pod>().await.remove(0).metadata.name.unwrap();
    let failed = json!({"status": {"phase": "Failed"}});
    cluster.api::<Pod>().patch_status(&first, &PatchParams::default(), &Patch::Merge(failed)).await.unwrap();
    cluster
        .wait_until("another pod", || async {
            let pods = cluster.list::<Pod>().await;
            pods.len() == 1 && pods[0].metadata.name.as_ref() != Some(&first)
        })
        .await;
    label("green").await;
    cluster.wait_until("no pod", || async { cluster.list::<Pod>().await.is_empty() }).await;
}
