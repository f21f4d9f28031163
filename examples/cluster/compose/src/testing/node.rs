//! Simulated nodes and containers that a test can kill.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::{ContainerFilter, ContainerId, ContainerState, Runtime, SandboxFilter};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::wait::split_object_name;
use super::{Script, TestCluster};
use crate::node::{fake_runtime, numbered_name};
use crate::{Cluster, Error, Node, Result};

/// The simulated container behaviours (`Script`s) by image name, which are reapplied when a node restarts.
pub(super) type ScriptsByImage = Arc<Mutex<BTreeMap<String, Script>>>;

/// A simulated node of a [`TestCluster`].
#[derive(Debug)]
pub struct TestNode {
    cluster: Cluster,
    number: usize,
    name: String,
    scripts: ScriptsByImage,
    /// The node's container runtime, and the token that stops its kubelet.
    running: Mutex<(FakeRuntime, CancellationToken)>,
}

impl TestNode {
    pub(super) fn new(cluster: Cluster, number: usize, scripts: ScriptsByImage) -> Self {
        let running = Mutex::new((fake_runtime(cluster.clock()), CancellationToken::new()));
        Self { cluster, number, name: numbered_name(number), scripts, running }
    }

    /// Returns the name of the Node object.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the node's fake container runtime, to script container behaviour on this node only.
    pub fn runtime(&self) -> FakeRuntime {
        self.running.lock().0.clone()
    }

    /// Simulates a power failure: heartbeats stop and the node's containers disappear. As in a real cluster,
    /// the Node becomes NotReady after 40 seconds, and its pods are evicted five minutes later.
    pub fn kill(&self) {
        let runtime = fake_runtime(self.cluster.clock());
        self.scripts.lock().iter().for_each(|(image, script)| runtime.script(image, script.clone()));
        let mut running = self.running.lock();
        running.1.cancel();
        running.0 = runtime;
    }

    /// Boots the node and waits until it is Ready. Calls [`kill`](Self::kill) first, in case the node is
    /// still running.
    ///
    /// # Errors
    /// Returns an error if the cluster has stopped.
    pub async fn restart(&self) -> Result<()> {
        self.kill();
        let stop = self.cluster.add_node(Node::numbered(self.number, self.runtime())).await?;
        self.running.lock().1 = stop;
        Ok(())
    }

    async fn find_running_container(&self, pod: &str, container: &str) -> Option<(FakeRuntime, ContainerId)> {
        let (runtime, (namespace, pod)) = (self.runtime(), split_object_name(pod));
        let mut sandboxes = runtime.sandboxes(&SandboxFilter::default()).await.ok()?;
        sandboxes.retain(|sandbox| sandbox.pod.namespace == namespace && sandbox.pod.name == pod);
        let containers = runtime.containers(&ContainerFilter::default()).await.ok()?;
        let mut running = containers
            .into_iter()
            .filter(|status| status.name == container && status.state == ContainerState::Running);
        running
            .find(|status| sandboxes.iter().any(|sandbox| sandbox.id == status.sandbox))
            .map(|status| (runtime, status.id))
    }
}

/// Container operations. A pod is identified as `NAME` in the `default` namespace, or as `NAMESPACE/NAME`.
impl TestCluster {
    /// Makes a running container exit with `code`.
    ///
    /// # Errors
    /// Returns an error if the container is not running.
    pub async fn exit(&self, pod: &str, container: &str, code: i32) -> Result<()> {
        self.find_running_container(pod, container).await.map(|(runtime, id)| runtime.exit(&id, code))
    }

    /// Terminates a running container with the reason `OOMKilled`.
    ///
    /// # Errors
    /// Returns an error if the container is not running.
    pub async fn oom_kill(&self, pod: &str, container: &str) -> Result<()> {
        self.find_running_container(pod, container).await.map(|(runtime, id)| runtime.oom_kill(&id))
    }

    async fn find_running_container(&self, pod: &str, container: &str) -> Result<(FakeRuntime, ContainerId)> {
        for node in self.nodes() {
            if let Some(found) = node.find_running_container(pod, container).await {
                return Ok(found);
            }
        }
        Err(Error::Invalid(format!("container {container:?} of pod {pod:?} is not running on any node")))
    }
}
