//! Tests that a pod waits for its NetworkPolicies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube_cluster::{NetworkPolicyEnforcer, Node, Result, TestCluster, async_trait};
use kube_netproxy::policy::PolicyRules;
use kube_netproxy::{Dataplane, Ruleset, SyncStats};
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::Runtime;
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

    async fn apply_policies(&self, rules: &PolicyRules) -> kube_netproxy::Result<SyncStats> {
        if rules.is_empty() || self.is_repaired.load(Ordering::Relaxed) {
            return Ok(SyncStats::default());
        }
        Err(kube_netproxy::Error::Unready { what: "the test's dataplane" })
    }

    async fn cleanup(&self) -> kube_netproxy::Result<()> {
        Ok(())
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
