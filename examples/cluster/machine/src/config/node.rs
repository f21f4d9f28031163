use std::net::IpAddr;

use kube_cluster_programs::node_role::{CniFlags, ImageFlags};
use kube_node::adapter::cri::CgroupDriver;
use serde::{Deserialize, Serialize};

use super::{Runtime, text};

/// A machine's node. A machine that has joined remembers these: `None` keeps its earlier value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct NodeConfig {
    /// Its name, which is kept from the first start on. Default: the host name.
    #[serde(skip)]
    pub name: Option<String>,
    /// Its address. Default: the source address of the default route, updated when that changes.
    #[serde(rename = "nodeIp")]
    pub ip: Option<IpAddr>,
    /// Its address in the secondary IP family.
    #[serde(rename = "secondNodeIp")]
    pub second_ip: Option<IpAddr>,
    /// CNI plugins instead of the built-in pod network.
    #[serde(rename = "network")]
    pub cni: CniFlags,
    /// The kubelet's TCP port; 0 serves none. Default: 10250.
    pub kubelet_port: Option<u16>,
    /// Default: embedded as root, otherwise simulated.
    #[serde(with = "text::optional")]
    pub runtime: Option<Runtime>,
    /// For a CRI runtime that does not report it. Default: cgroupfs.
    #[serde(with = "text::optional")]
    pub cgroup_driver: Option<CgroupDriver>,
    /// Registries and their credentials.
    pub images: ImageFlags,
    /// Whether the host's firewall is left alone. Default: it gets rules for pod interfaces.
    pub no_firewall_rules: Option<bool>,
}

impl NodeConfig {
    /// The default of [`kubelet_port`](Self::kubelet_port).
    pub const KUBELET_PORT: u16 = 10250;

    /// These values, and `earlier` ones for those that are not set. The port and the firewall are always set, as earlier releases
    /// require of `joined.json`.
    pub(crate) fn or(&self, earlier: Self) -> Self {
        Self {
            name: self.name.clone().or(earlier.name),
            ip: self.ip.or(earlier.ip),
            second_ip: self.ip.map_or(earlier.second_ip, |_| self.second_ip),
            cni: self.cni.or(earlier.cni),
            kubelet_port: self.kubelet_port.or(earlier.kubelet_port).or(Some(Self::KUBELET_PORT)),
            runtime: self.runtime.clone().or(earlier.runtime),
            cgroup_driver: self.cgroup_driver.or(earlier.cgroup_driver),
            images: self.images.or(earlier.images),
            no_firewall_rules: self.no_firewall_rules.or(earlier.no_firewall_rules).or(Some(false)),
        }
    }
}
