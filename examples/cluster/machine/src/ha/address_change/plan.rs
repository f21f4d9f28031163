//! Decides whether a control plane node's address has changed. Does no I/O.

use std::net::IpAddr;
use std::time::Duration;

/// How long to wait for the old address once a different one is up, as when two interfaces come up at boot.
const SETTLE_TIME: Duration = Duration::from_secs(10);

pub(super) struct AddressFacts {
    /// The address that the other etcd members have for this node.
    pub(super) recorded: IpAddr,
    pub(super) is_on_interface: bool,
    /// Whether the recorded address was the node IP. If not, it may be a NAT address, which is expected to be
    /// on no interface.
    pub(super) was_node_ip: bool,
    /// The value of `--advertise-address`.
    pub(super) advertised: Option<IpAddr>,
    /// The value of `--node-ip`.
    pub(super) configured_node_ip: Option<IpAddr>,
    /// The address detected from the routing table, if the machine has one that other hosts can reach.
    pub(super) detected: Option<IpAddr>,
    pub(super) waited: Duration,
}

#[derive(Debug, PartialEq)]
pub(super) enum AddressDecision {
    Stay { is_node_ip: bool },
    Wait,
    Follow(IpAddr),
}

pub(super) fn decide(facts: &AddressFacts) -> Result<AddressDecision, String> {
    let recorded = facts.recorded;
    let new = match (facts.advertised, facts.configured_node_ip, facts.detected) {
        (Some(advertised), ..) if advertised == recorded => {
            return Ok(AddressDecision::Stay { is_node_ip: false });
        }
        (Some(advertised), ..) => advertised,
        (None, configured, detected)
            if facts.is_on_interface || configured == Some(recorded) || !facts.was_node_ip =>
        {
            return Ok(AddressDecision::Stay {
                is_node_ip: facts.was_node_ip || configured.or(detected) == Some(recorded),
            });
        }
        (None, Some(configured), _) => configured,
        (None, None, Some(detected))
            if facts.waited >= SETTLE_TIME && detected.is_ipv4() == recorded.is_ipv4() =>
        {
            detected
        }
        (None, None, _) => return Ok(AddressDecision::Wait),
    };
    if new.is_ipv4() != recorded.is_ipv4() {
        return Err(format!(
            "the other control plane nodes know this one as {recorded}, and {new} is of another IP family: state the old address again"
        ));
    }
    Ok(AddressDecision::Follow(new))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
    const NEW: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));

    /// Returns the facts of a machine that got a new DHCP address some time ago.
    fn moved() -> AddressFacts {
        AddressFacts {
            recorded: OLD,
            is_on_interface: false,
            was_node_ip: true,
            advertised: None,
            configured_node_ip: None,
            detected: Some(NEW),
            waited: SETTLE_TIME,
        }
    }

    #[test]
    fn address_change_requires_evidence_of_new_address() {
        let (stay, follow) =
            (|is_node_ip| AddressDecision::Stay { is_node_ip }, || AddressDecision::Follow(NEW));
        let unchanged = || AddressFacts { is_on_interface: true, detected: Some(OLD), ..moved() };
        for (case, facts, expected) in [
            ("moved", moved(), follow()),
            ("unchanged", unchanged(), stay(true)),
            (
                "unchanged, from an earlier release",
                AddressFacts { was_node_ip: false, ..unchanged() },
                stay(true),
            ),
            ("gained a VPN", AddressFacts { is_on_interface: true, ..moved() }, stay(true)),
            ("no lease yet", AddressFacts { detected: None, ..moved() }, AddressDecision::Wait),
            (
                "only the other family yet",
                AddressFacts { detected: "2001:db8::1".parse().ok(), ..moved() },
                AddressDecision::Wait,
            ),
            (
                "another interface came first",
                AddressFacts { waited: Duration::ZERO, ..moved() },
                AddressDecision::Wait,
            ),
            ("behind NAT", AddressFacts { advertised: Some(OLD), ..moved() }, stay(false)),
            (
                "behind NAT, flag dropped",
                AddressFacts { was_node_ip: false, configured_node_ip: Some(NEW), ..moved() },
                stay(false),
            ),
            ("new --advertise-address", AddressFacts { advertised: Some(NEW), ..unchanged() }, follow()),
            ("same --node-ip", AddressFacts { configured_node_ip: Some(OLD), ..moved() }, stay(true)),
            (
                "new --node-ip",
                AddressFacts { configured_node_ip: Some(NEW), waited: Duration::ZERO, ..moved() },
                follow(),
            ),
        ] {
            assert_eq!(decide(&facts), Ok(expected), "{case}");
        }
        let other_family = AddressFacts { advertised: "2001:db8::1".parse().ok(), ..moved() };
        assert!(decide(&other_family).unwrap_err().contains("another IP family"));
    }
}
