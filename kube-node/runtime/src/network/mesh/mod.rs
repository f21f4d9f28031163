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
//! - Nothing is negotiated: a node's VXLAN endpoint uses the first address of its pod CIDR and a MAC address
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
//! - VXLAN adds 50 bytes per packet, or 70 for IPv6. [`Router::pod_mtu`] returns the resulting pod MTU.
//!
//! # Limits
//! - Pods are unreachable in an IP family in which their node has no address. [`Router::apply`] handles only IPv4.
//! - The tunnel is not encrypted, and any host that can spoof a node IP can send to pods. The node network
//!   must drop spoofed addresses or contain only nodes.
//! - Two nodes must agree on whether they share an L2 network. If their netmasks differ so that only one sees
//!   the other as on-link, routing is asymmetric and a strict `rp_filter` drops the replies.
//! - IP forwarding is enabled by the pod network, not by this module.
//!
//! | module | purpose |
//! |---|---|
//! | `config` | [`MeshConfig`], [`Mode`] |
//! | `machine` | [`MeshNode`]: the Node fields that routing needs |
//! | `plan`, `cidr_validator` | the desired state and pod CIDR validation (no I/O) |
//! | `entry` | routes, neighbour entries and FDB entries, and their diff (no I/O) |
//! | `message`, `kernel` | netlink messages and the netlink client |
//! | `rules` | nftables rules that restrict the VXLAN port to nodes, and masquerade pod traffic when another plugin provides the pod network |
//! | `router`, `driver` | [`Router`], [`Mesh`] |

mod cidr_validator;
mod config;
mod driver;
mod entry;
mod kernel;
mod machine;
mod message;
mod plan;
mod router;
mod rules;
#[cfg(test)]
mod tests;

#[doc(hidden)]
#[deprecated(note = "renamed to `MeshNode`")]
pub use self::MeshNode as Machine;
#[doc(hidden)]
#[deprecated(note = "renamed to `RouteSyncResult`")]
pub use self::RouteSyncResult as Applied;
pub use config::{MeshConfig, Mode};
pub use driver::Mesh;
pub use machine::MeshNode;
pub use router::{RouteSyncResult, Router};
