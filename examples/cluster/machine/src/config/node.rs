//! The settings of a machine's node: its name, addresses, runtime and network.

use std::net::IpAddr;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::node_role::{CniOptions, ImageOptions, cni, images};
use kube_node::adapter::cri::CgroupDriver;
use serde::{Deserialize, Serialize};

use super::{RuntimeChoice, text};

/// The configuration of a machine's node. A joined machine persists these values, and an unset one keeps the
/// persisted value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct NodeConfig {
    /// The node name, which is fixed at the first start. Default: the host name.
    #[serde(skip)]
    pub name: Option<String>,
    /// The node IPs, at most one per IP family, the primary one first. Default: the source address of the default
    /// route, updated when it changes.
    #[serde(flatten, with = "stored_ips")]
    pub ips: Vec<IpAddr>,
    /// Options for using CNI plugins instead of the built-in pod network.
    #[serde(rename = "network")]
    pub cni: CniOptions,
    /// The TCP port of the kubelet API. 0 disables it. Default: 10250.
    pub kubelet_port: Option<u16>,
    /// The container runtime. Default: that of the last start; at the first, the embedded runtime, which is rootless
    /// for an ordinary user. A machine that joins a cluster cannot be rootless.
    #[serde(with = "text::optional")]
    pub runtime: Option<RuntimeChoice>,
    /// The cgroup driver, for a CRI runtime that does not report its own. Default: cgroupfs.
    #[serde(with = "text::optional")]
    pub cgroup_driver: Option<CgroupDriver>,
    /// Image registry options and credentials.
    pub images: ImageOptions,
    /// Whether to leave the host firewall unchanged. Default: rules for pod interfaces are added.
    pub no_firewall_rules: Option<bool>,
    /// Whether API servers reach the kubelet over connections that the node opens. Only for workers. Default: false.
    #[serde(rename = "nodeTunnel", skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<bool>,
}

impl NodeConfig {
    /// The default value of [`kubelet_port`](Self::kubelet_port).
    pub const KUBELET_PORT: u16 = 10250;

    /// Returns the runtime, unless it is unset, `auto` or `rootless`, which startup must resolve first.
    pub(crate) fn concrete_runtime(&self) -> Option<&RuntimeChoice> {
        self.runtime
            .as_ref()
            .filter(|runtime| !matches!(runtime, RuntimeChoice::Auto | RuntimeChoice::Rootless))
    }

    /// Rejects the runtimes that only the machine that creates a cluster can use.
    pub(crate) fn check_joining_runtime(&self) -> Result<(), Failure> {
        if let Some(runtime @ (RuntimeChoice::Auto | RuntimeChoice::Rootless)) = &self.runtime {
            return Err(ErrorKind::InvalidConfig.because(format!(
                "a machine that joins a cluster cannot use --runtime {runtime}: use embedded, cri=SOCKET or fake"
            )));
        }
        Ok(())
    }

    /// Returns this configuration with unset fields taken from `previous`.
    pub(crate) fn or(&self, previous: Self) -> Self {
        Self {
            name: self.name.clone().or(previous.name),
            ips: if self.ips.is_empty() { previous.ips } else { self.ips.clone() },
            cni: cni::merge(&self.cni, previous.cni),
            kubelet_port: self.kubelet_port.or(previous.kubelet_port),
            runtime: self.runtime.clone().or(previous.runtime),
            cgroup_driver: self.cgroup_driver.or(previous.cgroup_driver),
            images: images::merge(&self.images, previous.images),
            tunnel: self.tunnel.or(previous.tunnel),
            no_firewall_rules: self.no_firewall_rules.or(previous.no_firewall_rules),
        }
    }
}

/// Stores the node IPs under one key each.
mod stored_ips {
    use std::net::IpAddr;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct StoredIps {
        node_ip: Option<IpAddr>,
        second_node_ip: Option<IpAddr>,
    }

    pub(super) fn serialize<S: Serializer>(ips: &[IpAddr], serializer: S) -> Result<S::Ok, S::Error> {
        StoredIps { node_ip: ips.first().copied(), second_node_ip: ips.get(1).copied() }.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<IpAddr>, D::Error> {
        let StoredIps { node_ip, second_node_ip } = StoredIps::deserialize(deserializer)?;
        Ok(node_ip.into_iter().chain(second_node_ip).collect())
    }
}
