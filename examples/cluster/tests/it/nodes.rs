//! Tests the configuration and the failures of simulated nodes.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Node as NodeObject, Pod, ServiceAccount};
use kube::Api;
use kube::runtime::wait::{await_condition, conditions::is_created};
use kube_cluster::testing::{Level, NodeConfig};
use kube_cluster::{Cluster, Node, Result, TestCluster};
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::Runtime;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::pod_manifest;

#[tokio::test(start_paused = true)]
async fn node_config_sets_labels_taints_and_capacity() -> Result<()> {
    let gpu =
        NodeConfig::new("gpu").zone("a").label("node-role.kubernetes.io/gpu", "").taint("ml=yes:NoSchedule");
    let gpu = gpu.capacity("cpu", "2500m").capacity("memory", "1Gi").capacity("example.com/gpu", "1");
    let cluster = TestCluster::builder().node(NodeConfig::new("plain")).node(gpu).start().await?;
    assert_eq!(cluster.nodes().len(), 2);
    let spec = "tolerations: [{key: ml, operator: Exists}], nodeSelector: {topology.kubernetes.io/zone: a}";
    cluster.apply(&pod_manifest("resources: {limits: {example.com/gpu: 1}}", spec)).await?;
    assert_eq!(cluster.wait_ready::<Pod>("p").await?.spec.unwrap().node_name.unwrap(), "gpu");

    cluster.node("gpu").restart().await?;
    let node = json!(cluster.get::<NodeObject>("gpu").await?);
    assert_eq!(node["spec"]["taints"], json!([{"key": "ml", "value": "yes", "effect": "NoSchedule"}]));
    let amounts =
        ["cpu", "memory", "example.com/gpu"].map(|name| node["status"]["allocatable"][name].clone());
    assert_eq!(amounts, ["2500m", "1Gi", "1"]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn invalid_node_config_fails_start_with_cause() {
    for (node, cause) in [
        (NodeConfig::new("node-1"), "duplicate node name \"node-1\""),
        (NodeConfig::new("Bad_Name"), "metadata.name: Invalid value"),
        (NodeConfig::new("n").taint("a=b:Never"), "Unsupported value: \"Never\""),
        (NodeConfig::new("n").capacity("memory", "lots"), "invalid capacity memory"),
        (NodeConfig::new("n").capacity("gpu", "1"), "invalid capacity gpu"),
    ] {
        let error = TestCluster::builder().nodes(1).node(node).start().await.unwrap_err().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_cannot_register_fails_start() {
    for (name, label, cause) in [
        ("a b/c", "fine", "metadata.name: Invalid value"),
        ("n", "node-role.kubernetes.io/worker", "node-role.kubernetes.io/worker"),
        ("node-1", "fine", "duplicate node name"),
    ] {
        let node = Node::simulated(name, Arc::new(FakeRuntime::new(Default::default(), Vec::new())));
        let node = node.configure(|config| config.labels.extend([(label.to_owned(), String::new())]));
        let start = Cluster::builder().simulated_nodes(1).node(node).start();
        let error = timeout(Duration::from_secs(60), start).await.unwrap().unwrap_err().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[tokio::test]
async fn cluster_with_a_real_node_has_what_a_token_volume_needs() -> Result<()> {
    let dir = tempfile::tempdir().unwrap();
    let runtime = Arc::new(FakeRuntime::new(Default::default(), Vec::new()));
    let cluster = Cluster::builder().node(Node::new("real", dir.path(), runtime)).start().await?;

    let accounts = Api::<ServiceAccount>::default_namespaced(cluster.admin());
    let account = await_condition(accounts.clone(), "default", is_created());
    timeout(Duration::from_secs(60), account).await.unwrap().unwrap();
    let request = accounts.create_token_request("default", &Default::default(), &Default::default()).await;
    assert!(request.unwrap().status.is_some());

    let maps = Api::<ConfigMap>::default_namespaced(cluster.admin());
    let root_ca = await_condition(maps, "kube-root-ca.crt", is_created());
    assert!(timeout(Duration::from_secs(60), root_ca).await.unwrap().unwrap().is_some());
    cluster.stop().await
}

#[tokio::test]
async fn placeholder_root_ca_keeps_the_one_that_a_program_wrote() -> Result<()> {
    let dir = tempfile::tempdir().unwrap();
    let runtime = Arc::new(FakeRuntime::new(Default::default(), Vec::new()));
    let mut starting =
        Cluster::builder().node(Node::new("real", dir.path(), runtime)).start_api_server().await?;
    let admin = starting.cluster().admin();
    let own = json!({"metadata": {"name": "kube-root-ca.crt"}, "data": {"ca.crt": "mine"}});
    let own: ConfigMap = serde_json::from_value(own).unwrap();
    let maps = Api::<ConfigMap>::default_namespaced(admin.clone());
    maps.create(&Default::default(), &own).await.unwrap();
    starting.start_controllers(|manager| manager).await?;

    // The publisher has one worker, so it has been through `default` when it reaches a newer namespace.
    let newer = serde_json::from_value(json!({"metadata": {"name": "newer"}})).unwrap();
    Api::<Namespace>::all(admin.clone()).create(&Default::default(), &newer).await.unwrap();
    let published =
        await_condition(Api::<ConfigMap>::namespaced(admin, "newer"), "kube-root-ca.crt", is_created());
    timeout(Duration::from_secs(60), published).await.unwrap().unwrap();

    assert_eq!(maps.get("kube-root-ca.crt").await.unwrap().data, own.data);
    starting.finish().await?.stop().await
}

#[tokio::test(start_paused = true)]
async fn partitioned_node_keeps_containers_until_healed() -> Result<()> {
    // As upstream, no pod is evicted while all nodes are unreachable.
    let cluster = TestCluster::builder().nodes(2).start().await?;
    cluster.apply(&pod_manifest("", "nodeName: node-1")).await?;
    cluster.wait_ready::<Pod>("p").await?;
    let node = cluster.node("node-1");
    node.partition();
    assert!(Api::<Pod>::default_namespaced(cluster.admin()).logs("p", &Default::default()).await.is_err());
    cluster.wait_for("p", |pod: &Pod| pod.metadata.deletion_timestamp.is_some()).await?;
    sleep(Duration::from_secs(120)).await;
    let containers = node.runtime().containers(&Default::default()).await.unwrap();
    assert!(matches!(&containers[..], [only] if only.finished_at.is_none()), "{containers:?}");

    node.heal();
    cluster.wait_ready::<NodeObject>("node-1").await?;
    cluster.wait_deleted::<Pod>("p").await
}

#[tokio::test(start_paused = true)]
async fn start_removes_only_initial_not_ready_taint() -> Result<()> {
    for controllers in ["*", "deployment-controller"] {
        let builder = TestCluster::builder().node(NodeConfig::new("gpu").taint("ml=yes:NoSchedule"));
        let cluster = builder.controllers([controllers]).start().await?;

        let node = cluster.object("v1", "Node", "gpu").get().await?;
        assert_eq!(node["spec"]["taints"], json!([{"key": "ml", "value": "yes", "effect": "NoSchedule"}]));
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn kubelet_reports_the_version_that_the_cluster_serves() -> Result<()> {
    let cluster = TestCluster::builder().level(Level::V1_36).start().await?;

    let node = cluster.object("v1", "Node", "node-1").get().await?;
    let served = cluster.admin().apiserver_version().await?;
    assert_eq!(node["status"]["nodeInfo"]["kubeletVersion"], served.git_version);
    Ok(())
}
