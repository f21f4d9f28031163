//! The pod network plugin interface. It is called by the container runtime, not by the kubelet.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

use async_trait::async_trait;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{PodRef, PortMapping, SandboxId};
use crate::Result;

/// Sets up networking in a sandbox's network namespace, with the semantics of CNI's ADD, DEL, CHECK, STATUS
/// and GC. The container runtime calls it, not the kubelet: pass it to `EmbeddedConfig::new`, or serve it to
/// containerd with `CniServer`.
///
/// # Rules
/// - **Order.** `configure` comes first. For each sandbox that is not in the node's network, the runtime creates a
///   network namespace and calls `add`, and `remove` when the sandbox stops. Calls for different sandboxes are
///   concurrent.
/// - **State is keyed by [`PodNetwork::sandbox`]**, not by the pod: a pod's new sandbox may be added before its old
///   one is removed. The state should outlive the process, as the pods do.
/// - **Addresses are unique** among the added sandboxes, and `remove` frees them. A CIDR's first address is never
///   given to a pod.
/// - **A future may be dropped.** `remove` then releases whatever `add` has set up.
/// - **An error of `add`** appears in the pod's events, and the kubelet retries with a new sandbox.
///
/// `kube_node::testing::network_checks` tests these rules.
///
/// # Example
/// A wrapper that refuses host ports:
///
/// ```
/// # mod kube_node { pub use kube_node_seam::{self as seam, *}; }
/// use kube_node::seam::*;
///
/// struct NoHostPorts<N>(N);
///
/// #[async_trait]
/// impl<N: NetworkPlugin> NetworkPlugin for NoHostPorts<N> {
///     async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
///         if !pod.port_mappings.is_empty() {
///             return Err(Error::Unsupported("a host port"));
///         }
///         self.0.add(pod).await
///     }
///
///     // `configure`, `remove`, `check`, `ready` and `gc` delegate to `self.0`.
/// #   async fn configure(&self, cidrs: &[ipnet::IpNet]) -> Result<()> { self.0.configure(cidrs).await }
/// #   async fn remove(&self, pod: &PodNetwork) -> Result<()> { self.0.remove(pod).await }
/// #   async fn check(&self, pod: &PodNetwork) -> Result<()> { self.0.check(pod).await }
/// #   async fn ready(&self) -> Result<NetworkReady> { self.0.ready().await }
/// #   async fn gc(&self, valid: &[SandboxId]) -> Result<()> { self.0.gc(valid).await }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # #[cfg(feature = "testing")] {
/// // The fake network requires the `testing` feature.
/// let network = NoHostPorts(kube_node::testing::FakeNetwork::default());
/// network.configure(&["10.244.0.0/24".parse()?]).await?;
/// assert_eq!(network.add(&PodNetwork::default()).await?.ips.len(), 1);
///
/// let port_mappings = vec![PortMapping { host_port: 80, ..Default::default() }];
/// assert!(network.add(&PodNetwork { port_mappings, ..Default::default() }).await.is_err());
/// # }
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait NetworkPlugin: Send + Sync {
    /// Sets the node's pod CIDRs, at startup and whenever they change. Allocated addresses stay allocated.
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()>;

    /// Configures the interface, addresses and routes of the network namespace, from the current CIDRs. On error,
    /// the caller calls `remove`. A second call for the same sandbox returns the result of the first.
    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus>;

    /// Releases all network resources of the sandbox, even if the namespace is already gone or `add` failed
    /// partway. Idempotent.
    async fn remove(&self, pod: &PodNetwork) -> Result<()>;

    /// Checks that the configuration from `add` is still in place. A `Failed` error describes the mismatch, or says
    /// that the sandbox was not added.
    async fn check(&self, pod: &PodNetwork) -> Result<()>;

    /// Returns whether the plugin is ready to handle `add`. Must be cheap.
    async fn ready(&self) -> Result<NetworkReady>;

    /// Releases the resources of sandboxes that are not in `valid`, for which `remove` will never be called.
    /// Never runs concurrently with `add`. The default does nothing.
    async fn gc(&self, valid: &[SandboxId]) -> Result<()> {
        let _ = valid;
        Ok(())
    }
}

/// The parameters for setting up a sandbox's network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PodNetwork {
    /// The pod that owns the sandbox.
    pub pod: PodRef,
    /// The sandbox ID, which keys all state of the plugin.
    pub sandbox: SandboxId,
    /// The path of the network namespace: `/proc/<pid>/ns/net` or a bind mount under `/run/netns`.
    pub netns: PathBuf,
    /// The interface name inside the namespace, such as `eth0`.
    pub interface: String,
    /// The pod's host port mappings.
    pub port_mappings: Vec<PortMapping>,
    /// The pod's ingress and egress bandwidth limits.
    pub bandwidth: Bandwidth,
    /// The pod's labels.
    pub labels: BTreeMap<String, String>,
    /// The pod's annotations.
    pub annotations: BTreeMap<String, String>,
}

/// Bandwidth limits in bits per second; `None` means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Bandwidth {
    /// The limit for traffic into the pod.
    pub ingress: Option<u64>,
    /// The limit for traffic out of the pod.
    pub egress: Option<u64>,
}

/// The result of setting up a sandbox's network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NetworkStatus {
    /// The pod's IP addresses with prefix length, primary address first.
    pub ips: Vec<IpNet>,
    /// The default gateway of the primary IP family.
    pub gateway: Option<IpAddr>,
    /// The MAC address of the pod's interface, `aa:bb:…`; empty if unknown.
    pub mac: String,
    /// The name of the host-side interface; empty if there is none.
    pub host_interface: String,
}

/// The readiness of a network plugin.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NetworkReady {
    /// Whether the plugin is ready.
    pub ready: bool,
    /// A one-word reason, if the plugin is not ready.
    pub reason: String,
    /// A human-readable message, if the plugin is not ready.
    pub message: String,
}
