//! Decides whether a control plane node's address has changed. Does no I/O.

use std::net::IpAddr;
use std::time::Duration;

/// How long to wait for the old address once a different one is up, as when two interfaces come up at boot.
const SETTLE_TIME: Duration = Duration::from_secs(10);

pub(super) struct ObservedNodeAddresses {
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
    /// How long this start has been waiting for the recorded address.
    pub(super) waited: Duration,
}

#[derive(Debug, PartialEq)]
pub(super) enum AddressChangeDecision {
    /// The node keeps the recorded address.
    Stay { is_node_ip: bool },
    /// The recorded address is gone, and no other one can replace it yet.
    Wait,
    /// The node moves to this address.
    Follow(IpAddr),
}

/// The configured address is not of the IP family in which the other members know this node.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error(
    "the other control plane nodes know this one as {recorded}, and {new} is of another IP family: state the old \
     address again"
)]
pub(super) struct IpFamilyMismatch {
    recorded: IpAddr,
    new: IpAddr,
}

/// Chooses the node's address. `--advertise-address` takes precedence, then a recorded address that is still usable,
/// then `--node-ip`, and last the detected address.
pub(super) fn decide(facts: &ObservedNodeAddresses) -> Result<AddressChangeDecision, IpFamilyMismatch> {
    let recorded = facts.recorded;
    if let Some(advertised) = facts.advertised {
        if advertised == recorded {
            return Ok(AddressChangeDecision::Stay { is_node_ip: false });
        }
        return follow_configured(recorded, advertised);
    }

    let is_usable = facts.is_on_interface || facts.configured_node_ip == Some(recorded) || !facts.was_node_ip;
    if is_usable {
        // The record of an earlier release does not say whether its address is the node IP.
        let node_ip = facts.configured_node_ip.or(facts.detected);
        return Ok(AddressChangeDecision::Stay {
            is_node_ip: facts.was_node_ip || node_ip == Some(recorded),
        });
    }

    if let Some(configured) = facts.configured_node_ip {
        return follow_configured(recorded, configured);
    }

    // An address of the other family is no error, because one of the right family may still come up.
    if let Some(detected) = facts.detected
        && facts.waited >= SETTLE_TIME
        && detected.is_ipv4() == recorded.is_ipv4()
    {
        return Ok(AddressChangeDecision::Follow(detected));
    }
    Ok(AddressChangeDecision::Wait)
}

fn follow_configured(recorded: IpAddr, new: IpAddr) -> Result<AddressChangeDecision, IpFamilyMismatch> {
    if new.is_ipv4() != recorded.is_ipv4() {
        return Err(IpFamilyMismatch { recorded, new });
    }
    Ok(AddressChangeDecision::Follow(new))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
    const NEW: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));

    /// Returns the observed addresses of a machine that got a new DHCP address some time ago.
    fn moved() -> ObservedNodeAddresses {
        ObservedNodeAddresses {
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
    fn member_address_changes_only_when_new_ip_is_detected_or_configured() {
        let stay = |is_node_ip| AddressChangeDecision::Stay { is_node_ip };
        let follow = || AddressChangeDecision::Follow(NEW);
        let unchanged = || ObservedNodeAddresses { is_on_interface: true, detected: Some(OLD), ..moved() };
        for (case, facts, expected) in [
            ("moved", moved(), follow()),
            ("unchanged", unchanged(), stay(true)),
            (
                "unchanged, from an earlier release",
                ObservedNodeAddresses { was_node_ip: false, ..unchanged() },
                stay(true),
            ),
            ("gained a VPN", ObservedNodeAddresses { is_on_interface: true, ..moved() }, stay(true)),
            (
                "no lease yet",
                ObservedNodeAddresses { detected: None, ..moved() },
                AddressChangeDecision::Wait,
            ),
            (
                "only the other family yet",
                ObservedNodeAddresses { detected: "2001:db8::1".parse().ok(), ..moved() },
                AddressChangeDecision::Wait,
            ),
            (
                "another interface came first",
                ObservedNodeAddresses { waited: Duration::ZERO, ..moved() },
                AddressChangeDecision::Wait,
            ),
            ("behind NAT", ObservedNodeAddresses { advertised: Some(OLD), ..moved() }, stay(false)),
            (
                "behind NAT, flag dropped",
                ObservedNodeAddresses { was_node_ip: false, configured_node_ip: Some(NEW), ..moved() },
                stay(false),
            ),
            (
                "new --advertise-address",
                ObservedNodeAddresses { advertised: Some(NEW), ..unchanged() },
                follow(),
            ),
            (
                "same --node-ip",
                ObservedNodeAddresses { configured_node_ip: Some(OLD), ..moved() },
                stay(true),
            ),
            (
                "new --node-ip",
                ObservedNodeAddresses { configured_node_ip: Some(NEW), waited: Duration::ZERO, ..moved() },
                follow(),
            ),
        ] {
            assert_eq!(decide(&facts), Ok(expected), "{case}");
        }
        let other_family = ObservedNodeAddresses { advertised: "2001:db8::1".parse().ok(), ..moved() };
        assert!(decide(&other_family).unwrap_err().to_string().contains("another IP family"));
    }
}
