//! Runs the conformance suites against the embedded runtime and the routed network.

use std::sync::Arc;

use kube_node::seam::Runtime;
use kube_node::testing::{NetworkHarness, RuntimeHarness, image_suite, network_suite, runtime_suite};

use super::network::open;
use super::node::{NodeFixture, TestNetns, build_image, skip};

const TOOLS_IMAGE: &str = "docker.io/library/tools:latest";

#[tokio::test]
async fn as_root_embedded_runtime_passes_conformance_suite() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    build_image(&node.runtime, TOOLS_IMAGE).await;
    let logs = node.dir.path().join("logs");
    let mut harness = RuntimeHarness::with_shell(Arc::new(node.runtime.clone()), TOOLS_IMAGE, &["sh"], logs);
    harness.cgroup_parent = "/kube-node-test".into();
    runtime_suite(&harness).await;
    drop(harness);
    image_suite(&*node.runtime.images(), TOOLS_IMAGE).await;
    node.finish().await;
}

#[tokio::test]
async fn as_root_routed_network_passes_conformance_suite() {
    if skip() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let host = TestNetns::new();
    let pods = [TestNetns::new(), TestNetns::new()];
    let network = Arc::new(open(dir.path(), &host).await);
    network_suite(&NetworkHarness::new(network, pods.each_ref().map(|pod| pod.path.clone()))).await;
}
