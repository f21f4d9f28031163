//! A pod network plugin that delays a pod's start until its NetworkPolicies are enforced.

use std::sync::Arc;

use async_trait::async_trait;
use ipnet::IpNet;
use kube_netproxy::policy::{NewPod, PodStartGate};
use kube_node::seam::{NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork, SandboxId};
use kube_node::{Error, Result};
use tokio::sync::watch;

/// Wraps a network plugin so that [`add`](NetworkPlugin::add) also waits until the pod's NetworkPolicies are
/// enforced.
pub struct GatedNetwork {
    network: Arc<dyn NetworkPlugin>,
    gate: watch::Receiver<Option<PodStartGate>>,
}

impl std::fmt::Debug for GatedNetwork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GatedNetwork").field("gate", &self.gate).finish_non_exhaustive()
    }
}

impl GatedNetwork {
    /// Wraps `network` so that each new pod waits until `gate` confirms that the pod's NetworkPolicies are
    /// enforced.
    pub fn new(network: Arc<dyn NetworkPlugin>, gate: PodStartGate) -> Self {
        Self::deferred(network, watch::channel(Some(gate)).1)
    }

    /// Wraps `network` before the NetworkPolicy enforcer has started. Adding a pod fails until the enforcer's
    /// `Gate` arrives on `gate`.
    pub(crate) fn deferred(
        network: Arc<dyn NetworkPlugin>,
        gate: watch::Receiver<Option<PodStartGate>>,
    ) -> Self {
        Self { network, gate }
    }
}

#[async_trait]
impl NetworkPlugin for GatedNetwork {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        self.network.configure(pod_cidrs).await
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let unavailable = |reason| Error::Unavailable { what: "pod network", reason };
        let gate = self
            .gate
            .borrow()
            .clone()
            .ok_or_else(|| unavailable("network policies are not enforced yet".to_owned()))?;
        let status = self.network.add(pod).await?;
        let new_pod = NewPod {
            namespace: pod.pod.namespace.clone(),
            name: pod.pod.name.clone(),
            labels: pod.labels.clone(),
            ips: status.ips.iter().map(IpNet::addr).collect(),
        };
        // No container of the pod runs before this returns, so no traffic can bypass the policies.
        gate.admit(new_pod).await.map_err(|error| unavailable(error.to_string()))?;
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
