//! Chooses the CIDRs of a new cluster, and validates changes to those of an existing one. Does no I/O.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;
use kube_node::internal::network::host::{HostNetwork, Network};

use super::CidrError;
use crate::config::cidrs::{CidrFlagSpec, KINDS, PrimaryCidrs, net};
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
pub(super) fn choose(explicit: [Option<IpNet>; 3], host: &HostNetwork) -> Result<PrimaryCidrs, CidrError> {
    validate_explicit(explicit, host)?;

    let mut taken: Vec<_> = explicit.into_iter().flatten().collect();
    let mut ranges = KINDS.map(|kind| kind.default);
    for ((kind, explicit), range) in KINDS.iter().zip(explicit).zip(&mut ranges) {
        let is_free = |range: &IpNet| {
            host.overlap(*range).is_none() && !taken.iter().any(|other| overlap(*range, *other))
        };
        let fallbacks = FALLBACK_POOLS
            .iter()
            .flat_map(|pool| pool.subnets(kind.fallback_prefix_len).into_iter().flatten());

        let found = explicit.or_else(|| [kind.default].into_iter().chain(fallbacks).find(is_free));
        *range = found.ok_or_else(|| CidrError {
            problem: format!("no private range is free for {}", kind.users),
            remedy: format!("set one with --{}", kind.flag),
        })?;
        taken.push(*range);
    }
    Ok(ranges)
}

fn validate_explicit(explicit: [Option<IpNet>; 3], host: &HostNetwork) -> Result<(), CidrError> {
    let explicit: Vec<_> =
        KINDS.iter().zip(explicit).filter_map(|(kind, range)| Some((kind.flag, range?))).collect();

    for (n, (flag, range)) in explicit.iter().enumerate() {
        let other = explicit.iter().take(n).find(|(_, other)| overlap(*range, *other));
        let other = other.map(|(flag, range)| format!("--{flag} {range}"));
        if let Some(other) = other.or_else(|| Some(format!("this machine's {}", host.overlap(*range)?))) {
            return Err(CidrError {
                problem: format!("--{flag} {range} overlaps {other}"),
                remedy: "choose another CIDR, or omit the flag to get a free one".to_owned(),
            });
        }
    }
    Ok(())
}

/// Returns an existing cluster's CIDRs. A flag may widen or narrow a CIDR, but not move it away from the
/// addresses that objects already use.
pub(super) fn resolve_existing(
    explicit: [Option<IpNet>; 3],
    stored: &StoredCidrs,
) -> Result<PrimaryCidrs, String> {
    let mut ranges = KINDS.map(|kind| kind.default);
    for (n, (CidrFlagSpec { flag, users, is_immovable: binds, .. }, range)) in
        KINDS.iter().zip(&mut ranges).enumerate()
    {
        *range = explicit[n].or(stored.ranges[n]).unwrap_or(*range);
        match (stored.ranges[n], stored.in_use[n]) {
            (Some(stored_range), _) if *binds && stored_range.network() != range.network() => {
                return Err(format!(
                    "--{flag} {range}: this cluster's {users} have addresses of {stored_range}; leave the flag out"
                ));
            }
            (None, Some(used)) if !range.contains(&used) => {
                return Err(format!(
                    "this cluster's {users} use {used}, which is not in {range}: name their range with --{flag}"
                ));
            }
            _ => {}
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
) -> Result<(), String> {
    let is_other =
        |network: &&Network| !matches!(network, Network::Route(_, via) if via.is_some() && *via == server);
    let others = HostNetwork::new(host.networks.iter().filter(is_other).cloned());
    let found =
        KINDS.iter().zip(ranges).find_map(|(kind, range)| Some((kind.users, range, others.overlap(range)?)));
    found.map_or(Ok(()), |(users, range, network)| {
        Err(format!("the cluster's {users} have {range}, which overlaps this machine's {network}: it cannot be a node from this network"))
    })
}

/// Describes the host networks that overlap the cluster's CIDRs. Ignores single addresses and routes that lie
/// entirely within a CIDR, because administrators add those to reach the cluster.
pub(crate) fn conflicts(ranges: PrimaryCidrs, host: &HostNetwork) -> Vec<String> {
    let conflict = |(kind, range): (&CidrFlagSpec, IpNet)| {
        let is_foreign = |network: &&Network| match network {
            Network::Address(subnet, _) => subnet.prefix_len() < subnet.max_prefix_len(),
            Network::Route(to, _) => !range.contains(to),
            _ => false,
        };
        let network = host.networks.iter().filter(|network| network.overlaps(range)).find(is_foreign)?;
        Some(format!("the range of {}, {range}, overlaps this machine's {network}", kind.users))
    };

    KINDS.iter().zip(ranges).filter_map(conflict).collect()
}
