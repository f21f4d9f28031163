//! Which ranges a cluster gets, and which it keeps. Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net};
use kube_node::network::host::{HostNetwork, Network};

use super::stored::Stored;

/// The ranges of Services, pods and load balancers.
pub(crate) type Ranges = [IpNet; 3];

#[derive(Clone, Copy)]
pub(super) struct Kind {
    pub(super) flag: &'static str,
    pub(super) users: &'static str,
    pub(super) default: IpNet,
    /// The prefix length of a substitute for the default.
    length: u8,
    /// Whether objects keep their addresses when the range changes.
    binds: bool,
}

const fn net(a: u8, b: u8, length: u8) -> IpNet {
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(a, b, 0, 0), length))
}

pub(super) const KINDS: [Kind; 3] = [
    Kind { flag: "service-cidr", users: "Services", default: net(10, 96, 12), length: 16, binds: true },
    Kind { flag: "cluster-cidr", users: "pods", default: net(10, 244, 16), length: 16, binds: true },
    Kind {
        flag: "load-balancer-cidr",
        users: "load balancers",
        default: net(10, 112, 24),
        length: 24,
        binds: false,
    },
];

/// The default range of load balancers where IPv6 is the primary family.
pub(super) const BALANCERS_6: IpNet =
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(0xfd00, 0x10, 0x112, 0, 0, 0, 0, 0)), 112);

/// Where substitutes come from. Far from the default first: a LAN has sister networks that no route tells of.
const POOLS: [IpNet; 5] =
    [net(10, 42, 15), net(172, 24, 13), net(100, 96, 11), net(198, 18, 15), net(10, 0, 8)];

pub(super) fn overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other) || other.contains(&one)
}

/// The ranges of a new cluster: those that were typed, else the defaults, else the first free ones.
pub(super) fn choose(typed: [Option<IpNet>; 3], host: &HostNetwork) -> Result<Ranges, String> {
    refuse_typed(typed, host)?;
    let (mut taken, mut ranges): (Vec<_>, _) =
        (typed.into_iter().flatten().collect(), KINDS.map(|kind| kind.default));
    for ((kind, typed), range) in KINDS.iter().zip(typed).zip(&mut ranges) {
        let is_free = |range: &IpNet| {
            host.overlap(*range).is_none() && !taken.iter().any(|other| overlap(*range, *other))
        };
        let substitutes = POOLS.iter().flat_map(|pool| pool.subnets(kind.length).into_iter().flatten());
        let found = typed.or_else(|| [kind.default].into_iter().chain(substitutes).find(is_free));
        *range = found.ok_or_else(|| {
            format!("no private range is free for {}: set one with --{}", kind.users, kind.flag)
        })?;
        taken.push(*range);
    }
    Ok(ranges)
}

fn refuse_typed(typed: [Option<IpNet>; 3], host: &HostNetwork) -> Result<(), String> {
    let typed: Vec<_> =
        KINDS.iter().zip(typed).filter_map(|(kind, range)| Some((kind.flag, range?))).collect();
    for (n, (flag, range)) in typed.iter().enumerate() {
        let other = typed.iter().take(n).find(|(_, other)| overlap(*range, *other));
        let other = other.map(|(flag, range)| format!("--{flag} {range}"));
        if let Some(other) = other.or_else(|| Some(format!("this machine's {}", host.overlap(*range)?))) {
            return Err(format!(
                "--{flag} {range} overlaps {other}: choose another CIDR, or omit the flag to get a free one"
            ));
        }
    }
    Ok(())
}

/// The ranges of a cluster that exists. A flag may make a range wider or narrower, but not move it from under the objects that use it.
pub(super) fn keep(typed: [Option<IpNet>; 3], stored: &Stored) -> Result<Ranges, String> {
    let mut ranges = KINDS.map(|kind| kind.default);
    for (n, (Kind { flag, users, binds, .. }, range)) in KINDS.iter().zip(&mut ranges).enumerate() {
        *range = typed[n].or(stored.ranges[n]).unwrap_or(*range);
        match (stored.ranges[n], stored.in_use[n]) {
            (Some(known), _) if *binds && known.network() != range.network() => {
                return Err(format!(
                    "--{flag} {range}: this cluster's {users} have addresses of {known}; leave the flag out"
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

/// Refuses to be a node of a cluster with these ranges. Routes through `server`, one of its machines, lead into the cluster and are no obstacle.
pub(crate) fn refuse_overlap(
    ranges: Ranges,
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

/// Where the machine has come to use a network within the cluster's ranges, for a person. Single addresses and routes to nothing but a range are what
/// people set up to reach a cluster.
pub(crate) fn conflicts(ranges: Ranges, host: &HostNetwork) -> Vec<String> {
    let conflict = |(kind, range): (&Kind, IpNet)| {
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
