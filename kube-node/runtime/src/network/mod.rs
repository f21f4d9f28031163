//! The built-in pod network: routed, over one veth pair per pod, without any plugin binary.
//!
//! [`RoutedNetwork`] implements [`NetworkPlugin`](kube_node_seam::NetworkPlugin). A pod's interface is one end of a veth pair and has one
//! address of each IP family of the node (`/32`, `/128`); the other end stays with the host, which routes them to it. There is no bridge on purpose: on a bridge,
//! pods of one node reach each other without passing the host's routing, so an answer to a connection that was redirected from a Service's
//! address would skip the translation back unless the `br_netfilter` module is loaded. Routed, every packet of every pod passes
//! the host's prerouting and forwarding hooks, also from a pod to itself through a Service.
//!
//! Inside a pod (`10.244.0.0/24` being the node's range): `eth0` with `10.244.0.5/32`, the gateway `10.244.0.1` as a neighbour with a fixed
//! hardware address, the default route through it. On the host: `10.244.0.1/32` on every host end, a route and a fixed neighbour
//! per pod, an unreachable route for the rest of the range, forwarding on, and one nftables table per family that masquerades what pods send out of the
//! cluster and redirects host ports. These answer at 127.0.0.1 and to their own pod too. Every 2 s all this is compared with the kernel's state, and
//! what somebody has removed is restored.
//!
//! | module | what |
//! |---|---|
//! | `config` | [`NetworkConfig`] |
//! | `plugin` | the seam's methods |
//! | `family` | IPv4 and IPv6 |
//! | `lease` | addresses: a bitmap's worth of files that outlive restarts |
//! | `link` | veth pairs, addresses and routes by rtnetlink |
//! | `filter` | the nftables table |
//! | `undo` | what the host was like before |
//! | `netlink`, `nft` | the kernel's protocol and nftables' part of it |
//! | `resolv` | the machine's DNS servers |
//! | [`host`] | the machine's own networks, which the cluster's ranges must not overlap |
//! | [`firewall`] | rules for pods in a firewall that drops by default, as Docker's and ufw's do |
//! | [`mesh`] | routes to the pods of other nodes |
//!
//! The pods of other machines are out of its reach without somebody who makes the ways there: [`mesh::Mesh`], or the network's own routers. Give it
//! the cluster's whole pod CIDR ([`NetworkConfig::cluster_cidrs`]), so that packets to them keep the pod's address, and as
//! [`NetworkConfig::mtu`] what fits the way ([`mesh::Router::pod_mtu`]).
//!
//! IPv6 works the same way, but host ports do not answer at `::1`, which Linux does not route. Since forwarding makes Linux ignore router
//! advertisements, interfaces that accepted them get `accept_ra=2` first.
//!
//! conntrack's CLOSE_WAIT timeout is raised from the kernel's minute to an hour, as kube-proxy does.
//!
//! Not done: bandwidth limits (ignored).

mod config;
mod family;
mod filter;
pub mod firewall;
pub mod host;
mod lease;
mod link;
pub mod mesh;
mod netlink;
mod nft;
mod plugin;
mod undo;

pub use config::NetworkConfig;
pub(crate) use link::loopback_up;
pub use plugin::RoutedNetwork;

/// The protocol number that marks the routes to the pods of other machines: one that no routing daemon has.
const MESH_ROUTES: u8 = 107;
