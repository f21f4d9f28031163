//! The errors of choosing, changing and adopting a cluster's CIDRs.

use std::net::IpAddr;

use ipnet::IpNet;
use kube_node::internal::network::host::Network;

/// The reason why a machine cannot use the CIDRs that it is given, or finds no free ones.
///
/// The two parts are separate fields because `cluster doctor` shows them apart.
#[derive(Debug, thiserror::Error)]
#[error("{problem}: {remedy}")]
pub(crate) struct CidrError {
    pub(crate) problem: String,
    pub(crate) remedy: String,
}

/// The reason why an existing cluster cannot switch to the CIDRs of this start.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum CidrChangeError {
    /// A flag would move a CIDR away from the addresses that objects have.
    #[error("--{flag} {range}: this cluster's {users} have addresses of {stored}; leave the flag out")]
    Moved { flag: &'static str, users: &'static str, range: IpNet, stored: IpNet },
    /// The cluster's CIDR was never recorded, and the assumed one lacks an address that is in use.
    #[error("this cluster's {users} use {used}, which is not in {range}: name their range with --{flag}")]
    AddressOutside { flag: &'static str, users: &'static str, range: IpNet, used: IpAddr },
    /// A flag would add a second IP family.
    #[error("--{flag} {range}: this cluster is single-stack, and stays so; leave the flag out")]
    SingleStack { flag: &'static str, range: IpNet },
}

/// A CIDR of the cluster overlaps a network of the machine that wants to join it.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error(
    "the cluster's {users} have {range}, which overlaps this machine's {network}: it cannot be a node from this network"
)]
pub(crate) struct JoinOverlapError {
    pub(super) users: &'static str,
    pub(super) range: IpNet,
    pub(super) network: Network,
}
