//! Routing between the pod networks of a cluster's nodes.
//!
//! [`Mesh`] follows the cluster's Nodes and keeps, on its own machine, the routes to the pods of all others. [`Router`] does one step of
//! that from a list of [`Machine`]s and needs no cluster. Pods keep their own addresses on the way, so that network policies and logs on the other
//! machine see who it is.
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
//! - A machine whose address is on one of this machine's links is reached directly, by a route through that address. Any other is reached
//!   through a VXLAN tunnel: one interface, with a route, a fixed neighbour and a forwarding entry for each machine. So is one on a link
//!   without neighbours, as WireGuard's, which drops what is for pods. [`Mode`] narrows that.
//! - Nothing is negotiated: a tunnel's end has the first address of its machine's pod CIDR, and a hardware address made of that. So
//!   machines only have to agree on [`MeshConfig::vni`] and [`MeshConfig::port`], and that UDP port has to be open between them.
//! - Routes are known by their number of a protocol (107, as `ip route` shows it), the rest by the tunnel's interface. A start
//!   changes nothing that is right, and what belongs to a machine that left is removed. Nobody else's route is changed: where one leads
//!   to a machine's pods already, it stays, and is named in the log.
//! - What somebody removes, or the kernel with a link that went down, comes back within [`MeshConfig::audit`].
//! - A node says itself what its addresses are, and may register with a pod CIDR of its choice. A range is believed only if it is within
//!   [`MeshConfig::cluster_cidrs`], holds no machine's address, and overlaps none of an older node. A node whose own address is within
//!   `cluster_cidrs` is not believed at all: Kubernetes wants machines and pods apart.
//! - While there is a tunnel, pods cannot send to its UDP port, neither on machines nor elsewhere outside of the cluster: they could reach
//!   any pod so, under any address, whatever the network policies say. For the same reason a machine takes what comes to that port from the
//!   addresses of the cluster's machines alone. They are a set of the table `kube-mesh`, which follows the Nodes.
//! - Each IP family is routed by itself, over the nodes' addresses of that family, with a tunnel and a table of its own.
//! - A packet in the tunnel is 50 bytes longer than it was, 70 in IPv6: [`Router::pod_mtu`] says what fits.
//!
//! # Limits
//! - The pods of a node without an address of their IP family are not reached in that family. [`Router::apply`] is for IPv4 alone.
//! - A tunnel is not encrypted, and who can send under a machine's address can send to pods: the network between the machines has to drop
//!   forged addresses, or only machines may be on it.
//! - Two machines should agree on whether they share a link. If only one of them sees the other on it (their netmasks differ), answers
//!   come another way than questions go, and a strict `rp_filter` drops them.
//! - Forwarding between interfaces is switched on by the pod network, not here.
//!
//! | module | what |
//! |---|---|
//! | `config` | [`MeshConfig`], [`Mode`] |
//! | `machine` | [`Machine`]: what of a Node matters here |
//! | `plan`, `belief` | what there ought to be, and which nodes' word counts: pure |
//! | `entry` | what the kernel has to know, and the steps to there: pure |
//! | `message`, `kernel` | the kernel's words for it, and their exchange |
//! | `rules` | the packet filter's part: only machines reach the tunnel's port, and pods get the machine's address where their network is somebody else's |
//! | `router`, `driver` | [`Router`], [`Mesh`] |

mod belief;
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

pub use config::{MeshConfig, Mode};
pub use driver::Mesh;
pub use machine::Machine;
pub use router::{Applied, Router};
