//! Decides whether a control plane node has a new address. Pure.

use std::net::IpAddr;
use std::time::Duration;

/// How long the old address may take to appear beside another one, as with two interfaces at boot.
const SETTLE_TIME: Duration = Duration::from_secs(10);

pub(super) struct Facts {
    /// The address at which the other members know it.
    pub(super) recorded: IpAddr,
    pub(super) is_on_interface: bool,
    /// Whether it was the node's own address. If not, it may be that of a NAT, and its absence means nothing.
    pub(super) was_node_ip: bool,
    /// `--advertise-address`.
    pub(super) advertised: Option<IpAddr>,
    /// `--node-ip`.
    pub(super) stated_node_ip: Option<IpAddr>,
    /// The address that the machine's routes suggest, if it has one that others can reach.
    pub(super) detected: Option<IpAddr>,
    pub(super) waited: Duration,
}

#[derive(Debug, PartialEq)]
pub(super) enum Decision {
    Stay { is_node_ip: bool },
    Wait,
    Follow(IpAddr),
}

pub(super) fn decide(facts: &Facts) -> Result<Decision, String> {
    let recorded = facts.recorded;
    let new = match (facts.advertised, facts.stated_node_ip, facts.detected) {
        (Some(advertised), ..) if advertised == recorded => return Ok(Decision::Stay { is_node_ip: false }),
        (Some(advertised), ..) => advertised,
        (None, stated, detected)
            if facts.is_on_interface || stated == Some(recorded) || !facts.was_node_ip =>
        {
            return Ok(Decision::Stay {
                is_node_ip: facts.was_node_ip || stated.or(detected) == Some(recorded),
            });
        }
        (None, Some(stated), _) => stated,
        (None, None, Some(detected))
            if facts.waited >= SETTLE_TIME && detected.is_ipv4() == recorded.is_ipv4() =>
        {
            detected
        }
        (None, None, _) => return Ok(Decision::Wait),
    };
    if new.is_ipv4() != recorded.is_ipv4() {
        return Err(format!(
            "the other control plane nodes know this one as {recorded}, and {new} is of another IP family: state the old address again"
        ));
    }
    Ok(Decision::Follow(new))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
    const NEW: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));

    /// A machine that DHCP has given a new address some time ago.
    fn moved() -> Facts {
        Facts {
            recorded: OLD,
            is_on_interface: false,
            was_node_ip: true,
            advertised: None,
            stated_node_ip: None,
            detected: Some(NEW),
            waited: SETTLE_TIME,
        }
    }

    #[test]
    fn control_plane_follows_a_new_address_only_on_evidence() {
        let (stay, follow) = (|is_node_ip| Decision::Stay { is_node_ip }, || Decision::Follow(NEW));
        let unchanged = || Facts { is_on_interface: true, detected: Some(OLD), ..moved() };
        for (case, facts, expected) in [
            ("moved", moved(), follow()),
            ("unchanged", unchanged(), stay(true)),
            ("unchanged, from an earlier release", Facts { was_node_ip: false, ..unchanged() }, stay(true)),
            ("gained a VPN", Facts { is_on_interface: true, ..moved() }, stay(true)),
            ("no lease yet", Facts { detected: None, ..moved() }, Decision::Wait),
            (
                "only the other family yet",
                Facts { detected: "2001:db8::1".parse().ok(), ..moved() },
                Decision::Wait,
            ),
            ("another interface came first", Facts { waited: Duration::ZERO, ..moved() }, Decision::Wait),
            ("behind NAT", Facts { advertised: Some(OLD), ..moved() }, stay(false)),
            (
                "behind NAT, flag dropped",
                Facts { was_node_ip: false, stated_node_ip: Some(NEW), ..moved() },
                stay(false),
            ),
            ("new --advertise-address", Facts { advertised: Some(NEW), ..unchanged() }, follow()),
            ("same --node-ip", Facts { stated_node_ip: Some(OLD), ..moved() }, stay(true)),
            (
                "new --node-ip",
                Facts { stated_node_ip: Some(NEW), waited: Duration::ZERO, ..moved() },
                follow(),
            ),
        ] {
            assert_eq!(decide(&facts), Ok(expected), "{case}");
        }
        let other_family = Facts { advertised: "2001:db8::1".parse().ok(), ..moved() };
        assert!(decide(&other_family).unwrap_err().contains("another IP family"));
    }
}
