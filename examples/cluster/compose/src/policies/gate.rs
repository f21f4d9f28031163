//! Delays a pod's containers until its NetworkPolicies are enforced.

use std::sync::Arc;

use async_trait::async_trait;
use ipnet::IpNet;
use kube_netproxy::policy::{NewPod, PodStartGate};
use kube_node::seam::{
    ContainerConfig, ContainerId, NamespaceMode, NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork,
    Runtime, SandboxConfig, SandboxFilter, SandboxId,
};
use kube_node::{Error, Result};
use tokio::sync::watch;

use crate::wrap::RuntimeWrapper;

/// The gate of an enforcer that may not have started yet.
pub(crate) struct PolicyGate(pub(crate) watch::Receiver<Option<PodStartGate>>);

impl PolicyGate {
    async fn admit(&self, pod: NewPod) -> Result<()> {
        let unavailable = |reason| Error::Unavailable { what: "pod network", reason };
        let Some(gate) = self.0.borrow().clone() else {
            return Err(unavailable("network policies are not enforced yet".to_owned()));
        };
        gate.admit(pod).await.map_err(|error| unavailable(error.to_string()))
    }
}

/// A network plugin whose `add` also waits for the pod's policies.
pub(crate) struct GatedNetwork {
    pub(crate) network: Arc<dyn NetworkPlugin>,
    pub(crate) gate: PolicyGate,
}

#[async_trait]
impl NetworkPlugin for GatedNetwork {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        self.network.configure(pod_cidrs).await
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let status = self.network.add(pod).await?;
        let new_pod = NewPod {
            namespace: pod.pod.namespace.clone(),
            name: pod.pod.name.clone(),
            labels: pod.labels.clone(),
            ips: status.ips.iter().map(IpNet::addr).collect(),
        };
        // No container of the pod runs before this returns, so no traffic can bypass the policies.
        self.gate.admit(new_pod).await?;
        Ok(status)
    }

    async fn remove(&self, pod: &PodNetwork) -> Result<()> {
        self.network.remove(pod).await
    }

    async fn check(&self, pod: &PodNetwork) -> Result<()> {
        self.network.check(pod).await
    }

    async fn ready(&self) -> Result<NetworkReady> {
        self.network.ready().await
    }

    async fn gc(&self, valid: &[SandboxId]) -> Result<()> {
        self.network.gc(valid).await
    }
}

/// A runtime that creates a container only once the pod's policies are enforced. It is for a network that cannot
/// be wrapped, such as containerd's own.
pub(crate) struct GatedRuntime {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) gate: PolicyGate,
}

#[async_trait]
impl RuntimeWrapper for GatedRuntime {
    fn inner(&self) -> &dyn Runtime {
        &*self.runtime
    }

    // Waiting in `run_sandbox` would not do: the kubelet adopts a sandbox whose creation was interrupted.
    async fn create_container(
        &self,
        sandbox: &SandboxId,
        config: &ContainerConfig,
        pod: &SandboxConfig,
    ) -> Result<ContainerId> {
        if pod.linux.namespaces.network != NamespaceMode::Node {
            let filter = SandboxFilter { id: Some(sandbox.clone()), ..SandboxFilter::default() };
            let Some(status) = self.runtime.sandboxes(&filter).await?.pop() else {
                return Err(Error::NotFound { kind: "sandbox", name: sandbox.to_string() });
            };
            let new_pod = NewPod {
                namespace: pod.pod.namespace.clone(),
                name: pod.pod.name.clone(),
                labels: pod.labels.clone(),
                ips: status.ips,
            };
            self.gate.admit(new_pod).await?;
        }
        self.runtime.create_container(sandbox, config, pod).await
    }
}
