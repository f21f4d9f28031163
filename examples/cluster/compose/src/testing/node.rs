//! Simulated nodes and containers that a test can kill or partition.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node as NodeObject;
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::{ContainerFilter, ContainerId, ContainerState, Runtime, SandboxFilter};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::link::NodeLink;
use super::sequencer::{SequencedRuntime, Sequencer};
use super::wait::split_object_name;
use super::{NodeConfig, TestCluster};
use crate::clients::ClientFactory;
use crate::node::fake_runtime;
use crate::wrap::WrapperAdapter;
use crate::{Cluster, Error, Node, Result, explained, objects};

/// A simulated node of a [`TestCluster`].
#[derive(Debug)]
pub struct TestNode {
    cluster: Cluster,
    sequencer: Sequencer,
    number: usize,
    pub(super) config: NodeConfig,
    boot: Mutex<Boot>,
}

/// The state of a node that a power failure destroys.
#[derive(Debug)]
struct Boot {
    runtime: FakeRuntime,
    link: NodeLink,
    /// Stops the kubelet. `None` while the node is off.
    stop: Option<CancellationToken>,
}

impl Boot {
    fn new(runtime: FakeRuntime) -> Self {
        Self { runtime, link: NodeLink::new(), stop: None }
    }
}

impl TestNode {
    pub(super) fn new(cluster: &Cluster, sequencer: &Sequencer, number: usize, config: NodeConfig) -> Self {
        let boot = Mutex::new(Boot::new(fake_runtime(cluster.clock())));
        Self { cluster: cluster.clone(), sequencer: sequencer.clone(), number, config, boot }
    }

    /// Returns the name of the Node object.
    pub fn name(&self) -> &str {
        &self.config.name
    }

    /// Returns the node's fake container runtime, to script container behaviour on this node only. A power
    /// failure replaces the runtime, but keeps its scripts.
    pub fn runtime(&self) -> FakeRuntime {
        self.boot.lock().runtime.clone()
    }

    /// Simulates a power failure: heartbeats stop and the node's containers disappear. As in a real cluster,
    /// the Node becomes NotReady after 50 seconds, and its pods are evicted five minutes later.
    pub fn kill(&self) {
        let mut boot = self.boot.lock();
        boot.link.close();
        if let Some(stop) = &boot.stop {
            stop.cancel();
        }
        *boot = Boot::new(boot.runtime.rebooted());
        self.mark_unreachable();
    }

    /// Boots the node and waits until it is Ready. Calls [`kill`](Self::kill) first, in case the node is
    /// still running, which also ends a partition.
    ///
    /// # Errors
    /// Returns an error if the cluster has stopped, or if the API server rejects the Node.
    pub async fn restart(&self) -> Result<()> {
        self.kill();

        let runtime = SequencedRuntime { runtime: self.runtime(), sequencer: self.sequencer.clone() };
        let mut node = Node::numbered(self.number, self.name().to_owned(), Arc::new(WrapperAdapter(runtime)));
        self.config.configure(&mut node.config)?;

        if let Some(object) = self.config.object() {
            let created = objects::create(&objects::all::<NodeObject>(&self.cluster.admin()), object).await;
            created.map_err(|error| Error::Invalid(explained(&*error)))?;
        }

        // The node is added through a copy of the handle, so that only its own clients go through the link.
        let mut cluster = self.cluster.clone();
        let link = self.boot.lock().link.clone();
        if let ClientFactory::InProcess { transport, .. } = &mut cluster.assembly.clients {
            *transport = link.wrap_transport(transport.clone());
        }

        let stop = cluster.add_node(node).await?;
        self.boot.lock().stop = Some(stop);
        Ok(())
    }

    /// Cuts the node off from the API server until [`heal`](Self::heal). The control plane reacts as to a
    /// power failure, but the kubelet and the containers keep running, and evicted pods stay terminating.
    pub fn partition(&self) {
        self.boot.lock().link.partition();
        self.mark_unreachable();
    }

    /// Ends a [partition](Self::partition). The kubelet then catches up, and the Node becomes Ready again.
    pub fn heal(&self) {
        let boot = self.boot.lock();
        boot.link.heal();
        if boot.stop.is_some() {
            self.cluster.kubelets.unreachable.lock().remove(self.name());
        }
    }

    fn mark_unreachable(&self) {
        self.cluster.kubelets.unreachable.lock().insert(self.name().to_owned());
    }

    async fn find_running_container(&self, pod: &str, container: &str) -> Option<(FakeRuntime, ContainerId)> {
        let runtime = self.runtime();
        let (namespace, pod) = split_object_name(pod);
        let mut sandboxes = runtime.sandboxes(&SandboxFilter::default()).await.ok()?;
        sandboxes.retain(|sandbox| sandbox.pod.namespace == namespace && sandbox.pod.name == pod);

        let containers = runtime.containers(&ContainerFilter::default()).await.ok()?;
        let running = containers.into_iter().find(|status| {
            status.name == container
                && status.state == ContainerState::Running
                && sandboxes.iter().any(|sandbox| sandbox.id == status.sandbox)
        })?;
        Some((runtime, running.id))
    }
}

/// Container operations. A pod is identified as `NAME` in the `default` namespace, or as `NAMESPACE/NAME`.
impl TestCluster {
    /// Makes a running container exit with `code`.
    ///
    /// # Errors
    /// Returns an error if the container is not running.
    pub async fn exit(&self, pod: &str, container: &str, code: i32) -> Result<()> {
        let (runtime, id) = self.find_running_container(pod, container).await?;
        runtime.exit(&id, code);
        Ok(())
    }

    /// Terminates a running container with the reason `OOMKilled`.
    ///
    /// # Errors
    /// Returns an error if the container is not running.
    pub async fn oom_kill(&self, pod: &str, container: &str) -> Result<()> {
        let (runtime, id) = self.find_running_container(pod, container).await?;
        runtime.oom_kill(&id);
        Ok(())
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
