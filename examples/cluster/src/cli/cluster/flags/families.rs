//! Dual-stack support: the CIDR and node IP flags accept one value per IP family.

use std::str::FromStr;

/// One value, or one for each IP family with the primary first. The alias keeps clap from repeating the flag.
pub(crate) type PerFamily<T> = Vec<T>;

/// An invalid value of a dual-stack flag. `E` is the error of parsing one address or CIDR.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PerFamilyError<E> {
    #[error("expected one value, or one for IPv4 and one for IPv6")]
    NotOnePerFamily,
    #[error(transparent)]
    InvalidValue(E),
}

/// Parses `A`, or `A,B` with values of different IP families.
pub(crate) fn parse<T: FromStr>(text: &str) -> Result<PerFamily<T>, PerFamilyError<T::Err>> {
    let values: Vec<&str> = text.split(',').collect();
    let is_one_per_family = match values[..] {
        [_] => true,
        [primary, secondary] => is_ipv6(primary) != is_ipv6(secondary),
        _ => false,
    };
    if !is_one_per_family {
        return Err(PerFamilyError::NotOnePerFamily);
    }

    values.iter().map(|value| value.parse::<T>().map_err(PerFamilyError::InvalidValue)).collect()
}

fn is_ipv6(address_or_cidr: &str) -> bool {
    address_or_cidr.contains(':')
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::cluster::Flags;

    #[test]
    fn dual_stack_flags_accept_one_value_per_ip_family() {
        let parse = |line: &str| Flags::try_parse_from(line.split(' '));
        let both = parse("cluster --cluster-cidr fd00::/56,10.1.0.0/16 --node-ip fd01::1,192.0.2.1")
            .unwrap()
            .config();
        assert_eq!(format!("{:?}", both.cluster_cidrs()), "[fd00::/56, 10.1.0.0/16]");
        assert_eq!(format!("{:?}", both.node_ips()), "[fd01::1, 192.0.2.1]");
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
