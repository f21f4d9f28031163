//! Restricts the IP addresses that outbound calls may dial, to prevent SSRF.

use std::net::IpAddr;

/// The first two segments of `fd00:ec2::/32`, which contains the IPv6 address of the EC2 metadata service.
const EC2_METADATA_PREFIX: [u16; 2] = [0xfd00, 0x0ec2];

/// Whether a call may reach this server's own host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoopbackPolicy {
    /// For a URL that an administrator has configured.
    Allow,
    /// For any other destination. Ordinary users control the addresses of Services, for example.
    Deny,
}

/// The reason why an address may not be dialed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BlockedAddress {
    /// Link-local addresses expose services such as cloud metadata.
    #[error("link-local addresses are not allowed")]
    LinkLocal,
    /// The address is unspecified or multicast.
    #[error("the address is none of a host")]
    NotAHost,
    #[error("loopback addresses are not allowed")]
    Loopback,
}

/// Checks that an address may be dialed.
pub(crate) fn check_address(address: IpAddr, loopback: LoopbackPolicy) -> Result<(), BlockedAddress> {
    // An IPv4-mapped IPv6 address reaches the IPv4 host, so it must pass the same checks.
    let address = address.to_canonical();

    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => {
            address.is_unicast_link_local() || address.segments().starts_with(&EC2_METADATA_PREFIX)
        }
    };
    if is_link_local {
        return Err(BlockedAddress::LinkLocal);
    }
    if address.is_unspecified() || address.is_multicast() {
        return Err(BlockedAddress::NotAHost);
    }
    if address.is_loopback() && loopback == LoopbackPolicy::Deny {
        return Err(BlockedAddress::Loopback);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests the address filter alone, without opening connections. In production, the address that passes
    /// the filter is the one that is dialed.
    #[test]
    fn security_outbound_calls_reject_link_local_and_metadata_addresses() {
        for (address, is_admin_configured, service) in [
            ("10.96.0.10", true, true),
            ("fd00::10", true, true),
            ("203.0.113.7", true, true),
            ("127.0.0.1", true, false),
            ("::1", true, false),
            ("::ffff:127.0.0.1", true, false),
            ("169.254.169.254", false, false),
            ("::ffff:169.254.169.254", false, false),
            ("fe80::1", false, false),
            ("fd00:ec2::254", false, false),
            ("0.0.0.0", false, false),
            ("::", false, false),
            ("224.0.0.1", false, false),
            ("ff02::1", false, false),
        ] {
            let parsed: IpAddr = address.parse().unwrap();
            assert_eq!(
                check_address(parsed, LoopbackPolicy::Allow).is_ok(),
                is_admin_configured,
                "{address}, written down"
            );
            assert_eq!(
                check_address(parsed, LoopbackPolicy::Deny).is_ok(),
                service,
                "{address}, of a service"
            );
        }
    }
}
