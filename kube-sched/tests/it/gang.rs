//! Gang scheduling tests against a real API server.

use std::time::Duration;

use kube_sched::framework::Registry;
use kube_sched::{Config, Settings};
use serde_json::{Value, json};

use crate::cluster::{TestCluster, node_of, scheduled_condition};

fn config() -> Config {
    let document = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n\
        profiles: [{plugins: {multiPoint: {enabled: [{name: GangScheduling}]}}}]";
    Settings::from_yaml(document, &Registry::default()).expect("valid").scheduler
}

/// Posts raw JSON, because the `k8s-openapi` types after Kubernetes 1.35 have neither the Workload kind nor
/// `workloadRef`.
async fn post(cluster: &TestCluster, path: &str, object: Value) {
    let request = http::Request::post(path).header("content-type", "application/json");
    cluster
        .client
        .request_text(request.body(object.to_string().into_bytes()).expect("valid"))
        .await
        .expect("created");
}

async fn create_member(cluster: &TestCluster, name: &str) {
    let containers = json!([{"name": "c", "image": "i", "resources": {"requests": {"cpu": "2"}}}]);
    let spec = json!({"containers": containers, "workloadRef": {"name": "w", "podGroup": "gang"}});
    post(cluster, "/api/v1/namespaces/default/pods", json!({"metadata": {"name": name}, "spec": spec})).await;
}

#[tokio::test]
async fn gang_is_bound_all_or_nothing() {
    let config = config();
    let waiting = config.waiting_pods.clone();
    let cluster = TestCluster::start_with(config).await;
    cluster.ready_node("n1", "4").await;
    let groups = json!([{"name": "gang", "policy": {"gang": {"minCount": 3}}}]);
    let workload = json!({"metadata": {"name": "w"}, "spec": {"podGroups": groups}});
    create_member(&cluster, "a").await;
    post(&cluster, "/apis/scheduling.k8s.io/v1alpha1/namespaces/default/workloads", workload).await;
    create_member(&cluster, "b").await;
    cluster.create_with("plain", "0", json!({})).await;
    cluster.wait_until_bound("plain").await;
    for name in ["a", "b"] {
        let pod = cluster.pods().get(name).await.expect("it is there");
        assert!(scheduled_condition(&pod).is_none(), "{name} does not even enter the queue");
    }
    // The node has room for only two of the three pods.
    create_member(&cluster, "c").await;
    let two_wait = async {
        while waiting.list().len() < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), two_wait).await.expect("two of them have a node");
    let unschedulable =
        ["a", "b", "c"].into_iter().find(|name| waiting.list().iter().all(|pod| pod.pod.name() != *name));
    let unschedulable = unschedulable.expect("one has none");
    let text = |pod: &_| {
        scheduled_condition(pod).and_then(|condition| condition.message.clone()).unwrap_or_default()
    };
    cluster.wait_for_pod(unschedulable, |pod| text(pod).contains("Insufficient cpu")).await;
    for name in ["a", "b", "c"] {
        assert_eq!(node_of(&cluster.pods().get(name).await.expect("it is there")), None);
    }
    cluster.ready_node("n2", "4").await;
    for name in ["a", "b", "c"] {
        cluster.wait_until_bound(name).await;
    }
    assert!(waiting.list().is_empty());
    cluster.stop().await;
}
