//! A simulated node that a test can kill, and its containers.

use std::collections::BTreeMap;
use std::sync::Arc;

use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::{ContainerFilter, ContainerId, ContainerState, Runtime, SandboxFilter};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::wait::split;
use super::{Script, TestCluster};
use crate::node::{fake_runtime, numbered_name};
use crate::{Cluster, Error, Node, Result};

/// By image; a node that restarts gets them again.
pub(super) type Scripts = Arc<Mutex<BTreeMap<String, Script>>>;

/// A node of a [`TestCluster`].
#[derive(Debug)]
pub struct TestNode {
    cluster: Cluster,
    number: usize,
    name: String,
    scripts: Scripts,
    /// Its containers, and what stops its kubelet.
    running: Mutex<(FakeRuntime, CancellationToken)>,
}

impl TestNode {
    pub(super) fn new(cluster: Cluster, number: usize, scripts: Scripts) -> Self {
        let running = Mutex::new((fake_runtime(cluster.clock()), CancellationToken::new()));
        Self { cluster, number, name: numbered_name(number), scripts, running }
    }

    /// The name of its Node object.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its container runtime, for scripts that hold on this node alone.
    pub fn runtime(&self) -> FakeRuntime {
        self.running.lock().0.clone()
    }

    /// Cuts its power: heartbeats stop and its containers are gone. As in any cluster, the Node turns NotReady after 40 seconds, and its pods
    /// are evicted five minutes later.
    pub fn kill(&self) {
        let runtime = fake_runtime(self.cluster.clock());
        self.scripts.lock().iter().for_each(|(image, script)| runtime.script(image, script.clone()));
        let mut running = self.running.lock();
        running.1.cancel();
        running.0 = runtime;
    }

    /// Boots it, after a [`kill`](Self::kill) if it still runs; returns when it is Ready.
    ///
    /// # Errors
    /// If the cluster has stopped.
    pub async fn restart(&self) -> Result<()> {
        self.kill();
        let stop = self.cluster.add_node(Node::numbered(self.number, self.runtime())).await?;
        self.running.lock().1 = stop;
        Ok(())
    }

    async fn running(&self, pod: &str, container: &str) -> Option<(FakeRuntime, ContainerId)> {
        let (runtime, (namespace, pod)) = (self.runtime(), split(pod));
        let mut sandboxes = runtime.sandboxes(&SandboxFilter::default()).await.ok()?;
        sandboxes.retain(|sandbox| sandbox.pod.namespace == namespace && sandbox.pod.name == pod);
        let containers = runtime.containers(&ContainerFilter::default()).await.ok()?;
        let mut running = containers
            .into_iter()
            .filter(|one| one.name == container && one.state == ContainerState::Running);
        running
            .find(|one| sandboxes.iter().any(|sandbox| sandbox.id == one.sandbox))
            .map(|one| (runtime, one.id))
    }
}

/// Containers. A pod is `NAME` in the namespace `default`, or `NAMESPACE/NAME`.
impl TestCluster {
    /// Ends a running container with this exit code.
    ///
    /// # Errors
    /// If no such container runs.
    pub async fn exit(&self, pod: &str, container: &str, code: i32) -> Result<()> {
        self.running(pod, container).await.map(|(runtime, id)| runtime.exit(&id, code))
    }

    /// Ends a running container as `OOMKilled`.
    ///
    /// # Errors
    /// If no such container runs.
    pub async fn oom_kill(&self, pod: &str, container: &str) -> Result<()> {
        self.running(pod, container).await.map(|(runtime, id)| runtime.oom_kill(&id))
    }

    async fn running(&self, pod: &str, container: &str) -> Result<(FakeRuntime, ContainerId)> {
        for node in self.nodes() {
            if let Some(found) = node.running(pod, container).await {
                return Ok(found);
            }
        }
        Err(Error::Invalid(format!("container {container:?} of pod {pod:?} is not running on any node")))
    }
}
