//! Which addresses may be called.

use std::net::IpAddr;

/// Says why an address may not be called, if so. Link-local ones belong to the machine's surroundings, such as a cloud's metadata, and
/// nothing listens on the others. `named`: an administrator has written down the host; loopback addresses are for those alone, since
/// whatever a Service says comes from ordinary users.
pub(crate) fn refusal(address: IpAddr, named: bool) -> Option<&'static str> {
    let address = address.to_canonical();
    let link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        // The last is where a cloud has its metadata besides.
        IpAddr::V6(address) => {
            address.segments()[0] & 0xffc0 == 0xfe80 || address.segments()[..2] == [0xfd00, 0x0ec2]
        }
    };
    if link_local {
        Some("link-local addresses are not allowed")
    } else if address.is_unspecified() || address.is_multicast() {
        Some("the address is none of a host")
    } else if address.is_loopback() && !named {
        Some("loopback addresses are not allowed")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address that is checked is the one that is dialled; in this test nothing is.
    #[test]
    fn security_37_addresses_of_the_surroundings_are_not_called() {
        for (address, named, service) in [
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
            assert_eq!(refusal(parsed, true).is_none(), named, "{address}, written down");
            assert_eq!(refusal(parsed, false).is_none(), service, "{address}, of a service");
        }
    }
}
