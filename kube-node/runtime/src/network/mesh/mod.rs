//! Routes pod traffic between a cluster's nodes.
//!
//! [`Mesh`] watches Nodes and maintains the local node's routes to the pods on all other nodes. [`Router`]
//! performs one sync from a list of [`MeshNode`]s and needs no cluster. Pod source IPs are preserved, so that
//! NetworkPolicies and logs on the other node see the real client.
//!
//! ```no_run
//! # async fn example(client: kube::Client) -> kube_node_seam::Result<()> {
//! use kube_node_runtime::network::mesh::{Mesh, MeshConfig};
//! use tokio_util::sync::CancellationToken;
//!
//! Mesh::new(client, MeshConfig::new("node-1"))?.run(CancellationToken::new()).await
//! # }
//! ```
//!
//! # Rules
//! - A node on the same L2 network is reached by a direct route via its IP. Any other node is reached over
//!   VXLAN, using one interface with a route, a permanent neighbour entry and an FDB entry per node. VXLAN is
//!   also used on `NOARP` links such as WireGuard, which would drop packets for pod IPs. [`Mode`] restricts
//!   these choices.
//! - Nodes [that publish their mode](Mesh::with_node_client) probe each other with ICMP echo requests between the
//!   first or last addresses of their pod CIDRs (see [`MeshConfig::probes`]). If a direct route loses three probes
//!   in a row, both nodes set up VXLAN and use it once it answers. They return when the direct route has answered
//!   three times in a row. A node with firewalld answers no direct probe, since firewalld forwards only from the
//!   tunnel. A Ready node that no path reaches is named in the [`DEGRADED_CONDITION`].
//! - [`Mode::WireGuard`] uses one interface with a peer per node, whose public key comes from a Node annotation.
//!   nftables drops the packets of remote pods on every other interface, so a missing key or module never leads
//!   to cleartext. The private key is replaced when the Node's UID changes.
//! - If either of two nodes has the [`EXTERNAL_IPS_ANNOTATION`] or the label `cluster.local/node-tunnel=true`,
//!   WireGuard keeps the endpoint that the kernel has learned, so only one of them has to be reachable. While
//!   probes fail, each sync tries the peer's next address.
//! - VXLAN negotiates nothing: a node's VXLAN endpoint uses the first address of its pod CIDR and a MAC address
//!   derived from it. Nodes only need to agree on [`MeshConfig::vni`] and [`MeshConfig::port`], and that UDP
//!   port must be open between them.
//! - Mesh routes are identified by route protocol 107 (as shown by `ip route`), and the other entries by the
//!   VXLAN interface. A restart leaves correct entries untouched, and the entries of deleted nodes are
//!   removed. Foreign routes are never changed: an existing route to a node's pod CIDR is kept and logged.
//! - Entries that are removed externally, or by the kernel when a link goes down, are restored within
//!   [`MeshConfig::audit`].
//! - A node reports its own addresses and may register with any pod CIDR. A CIDR is accepted only if it lies
//!   within [`MeshConfig::cluster_cidrs`], contains no node IP, and does not overlap an older node's CIDR. A
//!   node whose IP is within `cluster_cidrs` is ignored entirely, because Kubernetes requires separate node
//!   and pod ranges.
//! - While a tunnel exists, pods cannot send to the VXLAN port on nodes or anywhere else outside the cluster,
//!   since they could otherwise reach any pod from a spoofed address and bypass NetworkPolicies. For the same
//!   reason, a node accepts traffic on that port only from node IPs, which are kept in sync with the Nodes as
//!   a set in the nftables table `kube-mesh`.
//! - Each IP family is routed independently over the node IPs of that family, with its own tunnel and
//!   nftables table.
//! - VXLAN adds 50 bytes per packet and WireGuard 60, or 20 more for IPv6. [`Router::pod_mtu`] returns the
//!   resulting pod MTU, which in [`Mode::Auto`] always leaves room for the tunnel.
//!
//! # Limits
//! - Pods are unreachable in an IP family in which their node has no address. [`Router::apply`] handles only IPv4.
//! - VXLAN is not encrypted, and any host that can spoof a node IP can send to pods. The node network
//!   must drop spoofed addresses or contain only nodes.
//! - Nodes that do not probe must agree on whether they share an L2 network, or routing is asymmetric.
//! - Probes are small and end at the other node, so they miss MTU problems and unknown filters of forwarded packets.
//! - IP forwarding is enabled by the pod network, not by this module.
//!
//! | module | purpose |
//! |---|---|
//! | `config` | [`MeshConfig`], [`Mode`] |
//! | `machine` | [`MeshNode`]: the Node fields that routing needs |
//! | `plan`, `cidr_validator` | the desired state and pod CIDR validation (no I/O) |
//! | `entry` | routes, neighbour entries and FDB entries, and their diff (no I/O) |
//! | `health`, `probe` | the choice of a path (no I/O), and the ICMP probes |
//! | `publish` | the Node's annotations and condition (no I/O) |
//! | `nat` | a peer's addresses across a NAT (no I/O) |
//! | `wireguard` | keys, and the generic netlink client |
//! | `message`, `kernel` | netlink messages and the netlink client |
//! | `rules` | nftables rules that guard the tunnels, and masquerade pod traffic when another plugin provides the pod network |
//! | `reconcile`, `router`, `driver` | one sync, [`Router`], [`Mesh`] |

mod cidr_validator;
mod config;
mod driver;
mod entry;
mod health;
mod kernel;
mod machine;
mod message;
mod nat;
mod plan;
mod probe;
mod publish;
mod reconcile;
mod router;
mod rules;
#[cfg(test)]
mod tests;
mod wireguard;

pub use config::{MeshConfig, Mode};
pub use driver::Mesh;
pub use machine::MeshNode;
pub(super) use machine::node_ips;
pub use router::{RouteSyncResult, Router};

/// The Node annotation with the comma-separated addresses at which WireGuard also tries to reach the node. An
/// `ExternalIP` alone is not used, because a cloud provider's would move traffic off the private network.
pub const EXTERNAL_IPS_ANNOTATION: &str = "cluster.local/external-ips";

/// The type of the Node condition that is `True` while the node cannot reach the pods of another Ready node.
/// `NetworkUnavailable` is not used because it taints the node, so one unreachable node would stop all scheduling.
pub const DEGRADED_CONDITION: &str = "PodNetworkDegraded";
