//! The built-in pod network, which needs no CNI plugins. Requires the `embedded` feature.
//!
//! [`RoutedNetwork`] gives each pod a veth pair and one address of each pod CIDR, to which the host routes. It
//! masquerades traffic that leaves the cluster and forwards host ports, with one nftables table for each IP family.
//! It ignores bandwidth limits.
//!
//! It adds no routes to the pods of other nodes. If something else does, set [`NetworkConfig::cluster_cidrs`], so
//! that traffic to them keeps the pod's source address.

pub use kube_node_runtime::network::{NetworkConfig, RoutedNetwork};
