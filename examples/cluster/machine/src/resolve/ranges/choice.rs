//! Chooses the CIDRs of a new cluster, and validates changes to those of an existing one. Does no I/O.

use std::iter;
use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;
use kube_node::internal::network::host::{HostNetwork, Network};

use super::error::{CidrChangeError, CidrError, JoinOverlapError};
use crate::config::cidrs::{CidrKind, DEFAULT_CIDRS, PerCidrKind, PrimaryCidrs, net};
use crate::state::stored_cidrs::StoredCidrs;

/// The default load balancer CIDR when IPv6 is the primary family.
pub(super) const DEFAULT_LOAD_BALANCER_CIDR_V6: IpNet =
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(0xfd00, 0x10, 0x112, 0, 0, 0, 0, 0)), 112);

/// The pools from which fallback CIDRs are taken. Pools far from the defaults come first, because a LAN often
/// has neighboring subnets that appear in no route.
const FALLBACK_POOLS: [IpNet; 5] =
    [net(10, 42, 15), net(172, 24, 13), net(100, 96, 11), net(198, 18, 15), net(10, 0, 8)];

pub(super) fn overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other) || other.contains(&one)
}

/// Chooses a new cluster's CIDRs: the explicit value, else the default, else the first free fallback.
pub(super) fn choose(
    explicit: PerCidrKind<Option<IpNet>>,
    host: &HostNetwork,
) -> Result<PrimaryCidrs, CidrError> {
    validate_explicit(explicit, host)?;

    // All explicit CIDRs are taken from the start, so that the default of an earlier kind avoids them too.
    let mut taken: Vec<IpNet> = explicit.into_values().into_iter().flatten().collect();
    let mut ranges = DEFAULT_CIDRS;

    for kind in CidrKind::ALL {
        let range = match explicit[kind] {
            Some(range) => range,
            None => first_free(kind, host, &taken)?,
        };
        ranges[kind] = range;
        taken.push(range);
    }
    Ok(ranges)
}

/// Returns the default CIDR of `kind`, or else its first fallback, that overlaps neither the host nor `taken`.
fn first_free(kind: CidrKind, host: &HostNetwork, taken: &[IpNet]) -> Result<IpNet, CidrError> {
    let fallbacks =
        FALLBACK_POOLS.iter().filter_map(|pool| pool.subnets(kind.fallback_prefix_len()).ok()).flatten();

    for range in iter::once(DEFAULT_CIDRS[kind]).chain(fallbacks) {
        if host.overlap(range).is_none() && !taken.iter().any(|other| overlap(range, *other)) {
            return Ok(range);
        }
    }

    Err(CidrError {
        problem: format!("no private range is free for {}", kind.users()),
        remedy: format!("set one with --{}", kind.flag()),
    })
}

/// Rejects explicit CIDRs that overlap each other or a host network.
fn validate_explicit(explicit: PerCidrKind<Option<IpNet>>, host: &HostNetwork) -> Result<(), CidrError> {
    let mut earlier: Vec<(&str, IpNet)> = Vec::new();

    for kind in CidrKind::ALL {
        let Some(range) = explicit[kind] else { continue };

        if let Some((flag, other)) = earlier.iter().find(|(_, other)| overlap(range, *other)) {
            return Err(overlap_error(kind, range, &format!("--{flag} {other}")));
        }
        if let Some(network) = host.overlap(range) {
            return Err(overlap_error(kind, range, &format!("this machine's {network}")));
        }
        earlier.push((kind.flag(), range));
    }
    Ok(())
}

fn overlap_error(kind: CidrKind, range: IpNet, other: &str) -> CidrError {
    CidrError {
        problem: format!("--{} {range} overlaps {other}", kind.flag()),
        remedy: "choose another CIDR, or omit the flag to get a free one".to_owned(),
    }
}

/// Returns an existing cluster's CIDRs. A flag may widen or narrow a CIDR, but not move it away from the
/// addresses that objects already use.
pub(super) fn resolve_existing(
    explicit: PerCidrKind<Option<IpNet>>,
    stored: &StoredCidrs,
) -> Result<PrimaryCidrs, CidrChangeError> {
    let mut ranges = DEFAULT_CIDRS;

    for kind in CidrKind::ALL {
        let flag = kind.flag();
        let users = kind.users();
        let range = explicit[kind].or(stored.ranges[kind]).unwrap_or(DEFAULT_CIDRS[kind]);

        match (stored.ranges[kind], stored.in_use[kind]) {
            (Some(stored), _) if kind.is_immovable() && stored.network() != range.network() => {
                return Err(CidrChangeError::Moved { flag, users, range, stored });
            }
            // Without a record of the CIDR, an address in use is the only evidence of it.
            (None, Some(used)) if !range.contains(&used) => {
                return Err(CidrChangeError::AddressOutside { flag, users, range, used });
            }
            _ => ranges[kind] = range,
        }
    }
    Ok(ranges)
}

/// Refuses to join a cluster whose CIDRs overlap a host network. Routes via `server`, one of the cluster's
/// machines, lead into the cluster and do not count.
pub(crate) fn refuse_overlap(
    ranges: PrimaryCidrs,
    host: &HostNetwork,
    server: Option<IpAddr>,
) -> Result<(), JoinOverlapError> {
    let others = host.networks.iter().filter(|network| !is_route_via(network, server));
    let others = HostNetwork::new(others.cloned());

    for kind in CidrKind::ALL {
        let range = ranges[kind];
        if let Some(network) = others.overlap(range) {
            return Err(JoinOverlapError { users: kind.users(), range, network: network.clone() });
        }
    }
    Ok(())
}

fn is_route_via(network: &Network, server: Option<IpAddr>) -> bool {
    matches!(network, Network::Route(_, Some(gateway)) if server == Some(*gateway))
}

/// Describes the host networks that overlap the cluster's CIDRs.
pub(crate) fn conflicts(ranges: PrimaryCidrs, host: &HostNetwork) -> Vec<String> {
    let mut conflicts = Vec::new();
    for kind in CidrKind::ALL {
        let range = ranges[kind];
        if let Some(network) = host.networks.iter().find(|network| is_conflict(network, range)) {
            let users = kind.users();
            conflicts.push(format!("the range of {users}, {range}, overlaps this machine's {network}"));
        }
    }
    conflicts
}

fn is_conflict(network: &Network, range: IpNet) -> bool {
    if !network.overlaps(range) {
        return false;
    }

    // Administrators add single addresses, and routes that lie entirely within a CIDR, to reach the cluster.
    match network {
        Network::Address(subnet, _) => subnet.prefix_len() < subnet.max_prefix_len(),
        Network::Route(destination, _) => !range.contains(destination),
        _ => false,
    }
}
