//! A pod network that lets a pod go on only when its network policies are in force.

use std::sync::Arc;

use async_trait::async_trait;
use ipnet::IpNet;
use kube_netproxy::policy::{Gate, NewPod};
use kube_node::seam::{NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork, SandboxId};
use kube_node::{Error, Result};

/// Another pod network, whose [`add`](NetworkPlugin::add) also waits at a gate.
pub struct GatedNetwork {
    network: Arc<dyn NetworkPlugin>,
    gate: Gate,
}

impl std::fmt::Debug for GatedNetwork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GatedNetwork").field("gate", &self.gate).finish_non_exhaustive()
    }
}

impl GatedNetwork {
    /// Puts a gate behind a network.
    pub fn new(network: Arc<dyn NetworkPlugin>, gate: Gate) -> Self {
        Self { network, gate }
    }
}

#[async_trait]
impl NetworkPlugin for GatedNetwork {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        self.network.configure(pod_cidrs).await
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let status = self.network.add(pod).await?;
        let new = NewPod {
            namespace: pod.pod.namespace.clone(),
            name: pod.pod.name.clone(),
            labels: pod.labels.clone(),
            ips: status.ips.iter().map(IpNet::addr).collect(),
        };
        // Nothing runs in the pod before this returns, so that nothing has been sent or received.
        let admitted = self.gate.admit(new).await;
        admitted.map_err(|error| Error::Unavailable { what: "pod network", reason: error.to_string() })?;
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
