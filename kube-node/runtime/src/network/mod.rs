//! The built-in pod network: routed, with one veth pair per pod and no CNI plugin binaries.
//!
//! [`RoutedNetwork`] implements [`NetworkPlugin`](kube_node_seam::NetworkPlugin). A pod's interface is one
//! end of a veth pair, with one address (`/32`, `/128`) for each of the node's IP families; the host keeps
//! the other end and routes those addresses to it. There is deliberately no bridge: bridged pods on one node
//! bypass the host's routing, so replies to a DNATed Service connection would miss the reverse translation
//! unless `br_netfilter` is loaded. With routing, every pod packet passes the host's prerouting and forward
//! hooks, including hairpin traffic through a Service.
//!
//! With the pod CIDR `10.244.0.0/24`, a pod has `eth0` with `10.244.0.5/32`, a permanent neighbour entry for
//! the gateway `10.244.0.1`, and a default route through it. The host has `10.244.0.1/32` on every host-side
//! veth, a route and a permanent neighbour entry per pod, an `unreachable` route for the rest of the CIDR, IP
//! forwarding enabled, and one nftables table per IP family that masquerades traffic leaving the cluster and
//! DNATs host ports. Host ports also work on 127.0.0.1 and from their own pod. Every 2 s this state is
//! compared with the kernel's, and anything missing is restored.
//!
//! | module | purpose |
//! |---|---|
//! | `config` | [`NetworkConfig`] |
//! | `plugin` | the `NetworkPlugin` implementation |
//! | `family` | IPv4 and IPv6 helpers |
//! | `lease` | pod IP allocation, persisted as one file per address |
//! | `link` | veth pairs, addresses and routes via rtnetlink |
//! | `filter` | the nftables table for masquerading and host ports |
//! | `undo` | the host's original settings, saved for cleanup |
//! | `netlink`, `nft` | netlink sockets and nftables rules, built on `kube-netproxy-netlink` |
//! | [`host`] | the host's own networks, which cluster CIDRs must not overlap |
//! | [`firewall`] | rules that let the cluster's traffic through a default-drop host firewall, such as Docker's or ufw |
//! | [`mesh`] | routes to pods on other nodes |
//!
//! Pods on other nodes are reachable only if [`mesh::Mesh`] or the network's own routers provide the routes.
//! Set [`NetworkConfig::cluster_cidrs`] to the whole cluster CIDR, so that traffic to them keeps the pod's
//! source IP, and [`NetworkConfig::mtu`] to a value that fits the path ([`mesh::Router::pod_mtu`]).
//!
//! IPv6 works the same way, except that host ports are unavailable on `::1`, which Linux does not route.
//! Enabling forwarding makes Linux ignore router advertisements, so interfaces that accepted them are first
//! set to `accept_ra=2`.
//!
//! The conntrack CLOSE_WAIT timeout is raised from the kernel's default of one minute to one hour, as
//! kube-proxy does.
//!
//! Pod bandwidth limits are not implemented and are ignored.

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
pub(crate) mod probe;
mod undo;

pub use config::NetworkConfig;
pub use link::Lan;
pub(crate) use link::loopback_up;
pub use plugin::RoutedNetwork;

/// The route protocol number that marks routes to pods on other nodes. No routing daemon uses it.
const MESH_ROUTES: u8 = 107;
