//! Restricts the IP addresses that outbound calls may dial, to prevent SSRF.

use std::net::IpAddr;

/// Returns the reason why an address may not be dialed, if any. Link-local addresses expose services such as
/// cloud metadata, and unspecified or multicast addresses are not hosts. Loopback is allowed only if
/// `is_admin_configured` is set, because ordinary users control the addresses of Services.
pub(crate) fn blocked_address_reason(address: IpAddr, is_admin_configured: bool) -> Option<&'static str> {
    let address = address.to_canonical();
    let link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        // `fd00:ec2::/32` contains the IPv6 address of the EC2 metadata service.
        IpAddr::V6(address) => address.is_unicast_link_local() || address.segments()[..2] == [0xfd00, 0x0ec2],
    };
    if link_local {
        Some("link-local addresses are not allowed")
    } else if address.is_unspecified() || address.is_multicast() {
        Some("the address is none of a host")
    } else if address.is_loopback() && !is_admin_configured {
        Some("loopback addresses are not allowed")
    } else {
        None
    }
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
                blocked_address_reason(parsed, true).is_none(),
                is_admin_configured,
                "{address}, written down"
            );
            assert_eq!(blocked_address_reason(parsed, false).is_none(), service, "{address}, of a service");
        }
    }
}
