//! The description of a named cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::MachineSettings;
use crate::config::{BuiltinComponent, ComponentOptions};

/// The nodes and settings of a named cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct ClusterSpec {
    /// The nodes, of which at least one is a control plane node. Default: only that one.
    pub nodes: Vec<NodeSpec>,
    /// The API server's address on the host. Port 0 picks a free one. Default: `127.0.0.1:0`.
    pub api_address: SocketAddr,
    /// The IPv4 range of pods. Default: 10.244.0.0/16, or a free range if the host uses that.
    pub pod_cidr: Option<IpNet>,
    /// The IPv4 range of Services. Default: 10.96.0.0/12, or a free range.
    pub service_cidr: Option<IpNet>,
    /// The IPv4 range of load balancers. Default: 10.112.0.0/24, or a free range.
    pub load_balancer_cidr: Option<IpNet>,
    /// Whether the user installs a CNI plugin. Nodes are not Ready until then, and a start does not wait for that.
    pub cni: bool,
    /// The built-in components to leave out.
    pub disable: Vec<BuiltinComponent>,
    /// The search domains of the nodes. Default: the host's.
    pub dns_search: Option<Vec<String>>,
    /// The arguments of the components on all nodes, such as feature gates. Workers skip those of the control plane.
    pub components: ComponentOptions,
    /// A registry that the nodes pull from, as `HOST:PORT` on the host.
    pub registry: Option<String>,
    /// The URLs of the mirrors of each registry.
    pub mirrors: BTreeMap<String, Vec<String>>,
    /// Additional names and addresses in the API server's certificate.
    pub tls_san: Vec<String>,
    /// The DNS domain of Services. Default: `cluster.local`.
    pub cluster_domain: Option<String>,
    /// Whether to deploy the demo application.
    pub demo: bool,
    /// Any other settings of an ordinary machine. They take precedence over the fields above.
    pub settings: MachineSettings,
    /// The host's ports for the ingress and for Services. Default: uncommon ones.
    #[serde(default = "HostPorts::of_earlier_releases")]
    pub host_ports: HostPorts,
    /// The name of the cluster's entries in a kubeconfig. Default: a context with the cluster's name.
    pub context: Option<String>,
    /// Whether to add kind's StorageClass `standard`, which is like `local-path`, and to serve the classes of kind's
    /// provisioner `rancher.io/local-path`.
    pub standard_storage_class: bool,
    /// Earlier releases accepted a mount for kind's volumes that the node may not be able to write.
    #[serde(default)]
    pub(super) honors_volume_mount: bool,
}

/// How the ingress and Services get their ports on the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum HostPorts {
    /// Ports from 62000 on 127.0.0.1, which stay the same from start to start.
    Uncommon,
    /// Their own ports, on loopback addresses of the cluster. No other program can then listen on 0.0.0.0 at these.
    Standard,
}

impl HostPorts {
    fn of_earlier_releases() -> Self {
        Self::Standard
    }
}

impl ClusterSpec {
    /// Describes a cluster with these numbers of nodes.
    pub fn new(control_planes: usize, workers: usize) -> Self {
        let mut nodes = vec![NodeSpec::new(NodeRole::ControlPlane); control_planes];
        nodes.extend(vec![NodeSpec::new(NodeRole::Worker); workers]);

        Self {
            nodes,
            api_address: (Ipv4Addr::LOCALHOST, 0).into(),
            pod_cidr: None,
            service_cidr: None,
            load_balancer_cidr: None,
            cni: false,
            disable: Vec::new(),
            dns_search: None,
            components: ComponentOptions::default(),
            registry: None,
            mirrors: BTreeMap::new(),
            tls_san: Vec::new(),
            cluster_domain: None,
            demo: false,
            settings: MachineSettings::default(),
            host_ports: HostPorts::Uncommon,
            context: None,
            standard_storage_class: false,
            honors_volume_mount: true,
        }
    }
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self::new(1, 0)
    }
}

/// One node of a [`ClusterSpec`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeSpec {
    /// The node's role. Pods run on nodes of both roles.
    pub role: NodeRole,
    /// The labels of the Node.
    pub labels: BTreeMap<String, String>,
    /// The host's ports that forward to this node.
    pub ports: Vec<PortMapping>,
    /// The host's files that this node sees.
    pub mounts: Vec<Mount>,
    /// This node's taints and arguments, after those of the cluster.
    pub components: ComponentOptions,
    /// This node's other settings, after those of the cluster. None may concern the whole cluster.
    #[serde(default, skip_serializing_if = "MachineSettings::is_empty")]
    pub settings: MachineSettings,
    /// Recorded before nodes are added or removed. Until then, it follows from the node's position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) identity: Option<NodeIdentity>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct NodeIdentity {
    /// The number at the end of the node's name, which omits a 1.
    pub(super) number: u32,
    pub(super) ip: Ipv4Addr,
}

impl NodeSpec {
    /// Describes a node without labels, ports and mounts.
    pub fn new(role: NodeRole) -> Self {
        Self {
            role,
            labels: BTreeMap::new(),
            ports: Vec::new(),
            mounts: Vec::new(),
            components: ComponentOptions::default(),
            settings: MachineSettings::default(),
            identity: None,
        }
    }
}

/// The role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum NodeRole {
    /// A node that also runs the store and the control plane.
    ControlPlane,
    /// A node that only runs pods.
    Worker,
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::ControlPlane => "control-plane",
            Self::Worker => "worker",
        })
    }
}

/// Forwards an address of the host to a port of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PortMapping {
    /// The address on the host. Port 0 picks a free one at each start.
    pub host: SocketAddr,
    /// The port on the node's IP: a node port, a host port or a port of the ingress.
    pub node_port: u16,
    /// The protocol. Default: TCP.
    pub protocol: Protocol,
}

impl PortMapping {
    /// Describes a TCP mapping.
    pub fn new(host: SocketAddr, node_port: u16) -> Self {
        Self { host, node_port, protocol: Protocol::Tcp }
    }
}

/// The protocol of a forwarded port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
#[non_exhaustive]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

/// Shows a file or directory of the host in a node, for `hostPath` volumes. Mounts propagate only to the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Mount {
    /// The absolute path on the host, which must exist.
    pub host: PathBuf,
    /// The absolute path in the node.
    pub node: PathBuf,
    /// Whether the node cannot write to it.
    pub read_only: bool,
}

impl Mount {
    /// Describes a writable mount.
    pub fn new(host: impl Into<PathBuf>, node: impl Into<PathBuf>) -> Self {
        Self { host: host.into(), node: node.into(), read_only: false }
    }
}
