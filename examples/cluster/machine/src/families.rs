//! Dual stack: the flags for CIDRs and the node's IP take one value for each IP family.
//!
//! The first value goes into the flag's own field, and the second into [`SecondFamily`].

use std::net::IpAddr;
use std::str::FromStr;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use ipnet::IpNet;
use kube_cluster_programs::host;

use super::Flags;

/// The values of a dual-stack cluster's secondary IP family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SecondFamily {
    /// The second value of `--cluster-cidr`.
    pub cluster_cidr: Option<IpNet>,
    /// The second value of `--service-cidr`.
    pub service_cidr: Option<IpNet>,
    /// The second value of `--node-ip`.
    pub node_ip: Option<IpAddr>,
}

/// Parses `A` or `A,B` of different IP families, and returns `A`.
pub(super) fn first<T: FromStr<Err: ToString>>(text: &str) -> Result<T, String> {
    let parse = |text: &str| text.parse::<T>().map_err(|error| error.to_string());
    let Some((one, other)) = text.split_once(',') else { return parse(text) };
    if other.contains(',') || one.contains(':') == other.contains(':') {
        return Err("expected one value, or one for IPv4 and one for IPv6".to_owned());
    }
    parse(other).and(parse(one))
}

fn second<T: FromStr>(matches: &ArgMatches, flag: &str) -> Option<T> {
    matches.try_get_raw(flag).ok()??.next()?.to_str()?.split_once(',')?.1.parse().ok()
}

/// As a flag takes them.
pub(super) fn joined(ranges: &[IpNet]) -> String {
    ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

impl FromArgMatches for SecondFamily {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self {
            cluster_cidr: second(matches, "cluster_cidr"),
            service_cidr: second(matches, "service_cidr"),
            node_ip: second(matches, "node_ip"),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for SecondFamily {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl Flags {
    /// The pod CIDRs, the primary IP family's first.
    pub fn cluster_cidrs(&self) -> Vec<IpNet> {
        [self.cluster_cidr].into_iter().chain(self.second_family.cluster_cidr).collect()
    }

    /// The Service CIDRs, the primary IP family's first.
    pub fn service_cidrs(&self) -> Vec<IpNet> {
        [self.service_cidr].into_iter().chain(self.second_family.service_cidr).collect()
    }

    /// The node's addresses, the primary first. In a dual-stack cluster there are two, if the machine has them.
    pub fn node_ips(&self) -> Vec<IpAddr> {
        let found = || match self.second_family.service_cidr? {
            IpNet::V4(_) => Some(host::find_node_ip()).filter(|address| !address.is_loopback()),
            IpNet::V6(_) => host::find_node_ipv6(),
        };
        let primary = self.node_ip();
        let second =
            self.second_family.node_ip.or_else(found).filter(|second| second.is_ipv4() != primary.is_ipv4());
        [primary].into_iter().chain(second).collect()
    }

    /// The CIDRs that the service proxy answers for.
    pub(super) fn proxied_cidrs(&self) -> Vec<IpNet> {
        [self.service_cidrs(), vec![self.load_balancer_cidr]].concat()
    }

    pub(super) fn has_ipv6(&self) -> bool {
        self.cluster_cidrs().iter().any(|range| range.addr().is_ipv6())
    }

    /// Whether pods can reach the node's IP through a Service of the primary family.
    pub(super) fn node_ip_is_primary(&self) -> bool {
        self.node_ip().is_ipv4() == self.service_cidr.addr().is_ipv4()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn a_flag_takes_one_value_for_each_family() {
        let read = |line: &str| Flags::try_parse_from(line.split(' '));
        let both = read("cluster --cluster-cidr fd00::/56,10.1.0.0/16 --node-ip fd01::1,192.0.2.1").unwrap();
        assert_eq!(joined(&both.cluster_cidrs()), "fd00::/56,10.1.0.0/16");
        assert_eq!(format!("{} {:?}", both.cluster_cidr, both.node_ips()), "fd00::/56 [fd01::1, 192.0.2.1]");
        assert_eq!(joined(&both.service_cidrs()), "10.96.0.0/12");
        for wrong in [
            "10.1.0.0/16,10.2.0.0/16",
            "10.1.0.0/16,fd00::",
            "10.1.0.0/16,",
            "10.1.0.0/16,fd00::/56,fd01::/56",
        ] {
            assert!(read(&format!("cluster --cluster-cidr {wrong}")).is_err(), "{wrong}");
        }
    }
}
