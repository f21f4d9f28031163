//! Dual-stack support: the CIDR and node IP flags accept one value per IP family.
//!
//! The first value is stored in the flag's own field, and the second in [`SecondFamily`].

use std::net::IpAddr;
use std::str::FromStr;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use ipnet::IpNet;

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

/// Parses `A`, or `A,B` with values of different IP families, and returns `A`.
pub(crate) fn parse_primary<T: FromStr<Err: ToString>>(text: &str) -> Result<T, String> {
    let parse = |text: &str| text.parse::<T>().map_err(|error| error.to_string());
    let Some((primary, secondary)) = text.split_once(',') else { return parse(text) };
    if secondary.contains(',') || primary.contains(':') == secondary.contains(':') {
        return Err("expected one value, or one for IPv4 and one for IPv6".to_owned());
    }
    parse(secondary).and(parse(primary))
}

fn secondary_value<T: FromStr>(matches: &ArgMatches, flag: &str) -> Option<T> {
    matches.try_get_raw(flag).ok()??.next()?.to_str()?.split_once(',')?.1.parse().ok()
}

impl FromArgMatches for SecondFamily {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self {
            cluster_cidr: secondary_value(matches, "cluster_cidr"),
            service_cidr: secondary_value(matches, "service_cidr"),
            node_ip: secondary_value(matches, "node_ip"),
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

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::cluster::Flags;

    #[test]
    fn dual_stack_flags_accept_one_value_per_ip_family() {
        let parse = |line: &str| Flags::try_parse_from(line.split(' '));
        let both = parse("cluster --cluster-cidr fd00::/56,10.1.0.0/16 --node-ip fd01::1,192.0.2.1").unwrap();
        assert_eq!(format!("{:?}", both.cluster_cidrs()), "[fd00::/56, 10.1.0.0/16]");
        assert_eq!(format!("{} {:?}", both.cluster_cidr, both.node_ips()), "fd00::/56 [fd01::1, 192.0.2.1]");
        assert_eq!(format!("{:?}", both.service_cidrs()), "[10.96.0.0/12]");
        for invalid in [
            "10.1.0.0/16,10.2.0.0/16",
            "10.1.0.0/16,fd00::",
            "10.1.0.0/16,",
            "10.1.0.0/16,fd00::/56,fd01::/56",
        ] {
            assert!(parse(&format!("cluster --cluster-cidr {invalid}")).is_err(), "{invalid}");
        }
    }
}
