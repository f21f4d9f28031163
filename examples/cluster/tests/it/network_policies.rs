//! Tests that no pod runs without its NetworkPolicies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube_cluster::wrap::{RuntimeWrapper, WrapperAdapter};
use kube_cluster::{NetworkPolicyEnforcer, Node, Result, TestCluster, async_trait};
use kube_netproxy::policy::{PolicyDataplane, PolicyRules};
use kube_netproxy::{Dataplane, Ruleset, SyncStats};
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::{ContainerState, Runtime};
use tokio::time::sleep;

use crate::pod_manifest;

const DENY_ALL: &str = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny},
    spec: {podSelector: {}, policyTypes: [Ingress, Egress]}}";

/// Fails to apply any restriction until it is repaired.
#[derive(Debug, Default)]
struct BrokenDataplane {
    is_repaired: AtomicBool,
}

#[async_trait]
impl Dataplane for BrokenDataplane {
    async fn apply(&self, _: &Ruleset) -> kube_netproxy::Result<SyncStats> {
        Ok(SyncStats::default())
    }

    async fn cleanup(&self) -> kube_netproxy::Result<()> {
        Ok(())
    }

    fn policies(self: Arc<Self>) -> Option<Arc<dyn PolicyDataplane>> {
        Some(self)
    }
}

#[async_trait]
impl PolicyDataplane for BrokenDataplane {
    async fn apply_policies(&self, rules: &PolicyRules) -> kube_netproxy::Result<SyncStats> {
        if rules.is_empty() || self.is_repaired.load(Ordering::Relaxed) {
            return Ok(SyncStats::default());
        }
        Err(kube_netproxy::Error::Unready { what: "the test's dataplane" })
    }
}

#[tokio::test(start_paused = true)]
async fn container_waits_for_network_policies_without_a_guarded_network() -> Result<()> {
    let cluster = TestCluster::builder().nodes(0).start().await?;
    let runtime = Arc::new(FakeRuntime::new(cluster.clock(), vec!["10.1.0.0/24".parse().unwrap()]));
    let dataplane = Arc::new(BrokenDataplane::default());
    let policies = NetworkPolicyEnforcer::new(dataplane.clone());
    cluster.add_node(Node::simulated("edge", runtime.clone()).network_policies(policies)).await?;

    cluster.apply(DENY_ALL).await?;
    cluster.apply(&pod_manifest("", "nodeName: edge")).await?;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(runtime.sandboxes(&Default::default()).await.unwrap().len(), 1);
    assert_eq!(runtime.containers(&Default::default()).await.unwrap(), []);

    dataplane.is_repaired.store(true, Ordering::Relaxed);
    cluster.wait_ready::<Pod>("p").await?;
    Ok(())
}

#[derive(Debug)]
struct ServicesOnlyDataplane;

#[async_trait]
impl Dataplane for ServicesOnlyDataplane {
    async fn apply(&self, _: &Ruleset) -> kube_netproxy::Result<SyncStats> {
        Ok(SyncStats::default())
    }

    async fn cleanup(&self) -> kube_netproxy::Result<()> {
        Ok(())
    }
}

/// A fake runtime that passes for a real one.
struct RealRuntime(FakeRuntime);

#[async_trait]
impl RuntimeWrapper for RealRuntime {
    fn inner(&self) -> &dyn Runtime {
        &self.0
    }

    async fn capabilities(&self, handler: &str) -> kube_node::Result<kube_node::seam::RuntimeCapabilities> {
        Ok(kube_node::seam::RuntimeCapabilities {
            simulated: false,
            ..self.inner().capabilities(handler).await?
        })
    }
}

/// Starts a cluster whose only node, `edge`, claims to run real containers.
async fn start_real_node(change: impl FnOnce(Node) -> Node) -> Result<(TestCluster, FakeRuntime)> {
    let cluster = TestCluster::builder().nodes(0).start().await?;
    let runtime = FakeRuntime::new(cluster.clock(), vec!["10.1.0.0/24".parse().unwrap()]);
    let node = Node::new("edge", "/nonexistent", Arc::new(WrapperAdapter(RealRuntime(runtime.clone()))));
    let node = node.configure(|config| {
        config.files = kube_node::PodFilesMode::Skip;
        config.log_dir.clear();
    });
    cluster.add_node(change(node)).await?;
    Ok((cluster, runtime))
}

/// Returns the manifest of a pod on `edge` whose container has the pod's name.
fn edge_pod(name: &str, metadata: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, {metadata}}},
          spec: {{nodeName: edge, containers: [{{name: {name}, image: app}}], {spec}}}}}"
    )
}

/// Lets the node settle, and returns the names of its running containers.
async fn running(runtime: &FakeRuntime) -> Vec<String> {
    sleep(Duration::from_secs(600)).await;
    let mut containers = runtime.containers(&Default::default()).await.unwrap();
    containers.retain(|container| container.state == ContainerState::Running);

    let mut names = Vec::from_iter(containers.into_iter().map(|container| container.name));
    names.sort();
    names
}

#[tokio::test(start_paused = true)]
async fn real_node_enforces_network_policies_with_its_dataplane() -> Result<()> {
    let dataplane = Arc::new(BrokenDataplane::default());
    let (cluster, runtime) =
        start_real_node(|node| node.dataplane(dataplane.clone(), Default::default())).await?;

    cluster.apply(DENY_ALL).await?;
    cluster.apply(&edge_pod("db", "", "")).await?;
    assert_eq!(running(&runtime).await, [""; 0]);

    dataplane.is_repaired.store(true, Ordering::Relaxed);
    assert_eq!(running(&runtime).await, ["db"]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn real_node_that_cannot_enforce_network_policies_refuses_selected_pods() -> Result<()> {
    let without_dataplane = start_real_node(|node| node).await?;
    let services_only = Arc::new(ServicesOnlyDataplane);
    let with_dataplane = start_real_node(|node| node.dataplane(services_only, Default::default())).await?;

    for (cluster, runtime) in [without_dataplane, with_dataplane] {
        cluster.apply(DENY_ALL).await?;
        cluster.apply(&edge_pod("db", "", "")).await?;
        cluster.apply(&edge_pod("host", "", "hostNetwork: true")).await?;
        cluster.apply(&edge_pod("other", "namespace: kube-public", "")).await?;
        assert_eq!(running(&runtime).await, ["host", "other"]);

        let report = cluster.wait_ready::<Pod>("db").await.unwrap_err().to_string();
        assert!(report.contains("NetworkPolicy default/deny selects this pod"), "{report}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn running_pod_is_stopped_while_an_unenforced_network_policy_selects_it() -> Result<()> {
    let (cluster, runtime) = start_real_node(|node| node).await?;
    cluster.apply(&edge_pod("db", "labels: {tier: private}", "")).await?;
    cluster.apply(&edge_pod("web", "", "")).await?;
    assert_eq!(running(&runtime).await, ["db", "web"]);

    cluster
        .apply(&DENY_ALL.replace("podSelector: {}", "podSelector: {matchLabels: {tier: private}}"))
        .await?;
    assert_eq!(running(&runtime).await, ["web"]);

    cluster.apply(&edge_pod("db", "", "")).await?;
    cluster.apply(&edge_pod("web", "labels: {tier: private}", "")).await?;
    assert_eq!(running(&runtime).await, ["db"]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn network_policies_hold_back_no_pod_on_simulated_or_self_enforcing_nodes() -> Result<()> {
    let (self_enforcing, _) = start_real_node(Node::without_network_policies).await?;

    for (cluster, node) in [(self_enforcing, "edge"), (crate::start_cluster().await, "node-1")] {
        cluster.apply(DENY_ALL).await?;
        cluster.apply(&pod_manifest("", &format!("nodeName: {node}"))).await?;
        cluster.wait_ready::<Pod>("p").await?;
    }
    Ok(())
}
