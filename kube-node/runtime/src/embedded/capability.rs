//! Computes a container's Linux capabilities.

use kube_node_seam::Capabilities;
use rustix::thread::CapabilitySet;

/// The default capabilities of a container, as in containerd and CRI-O.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "FSETID",
    "FOWNER",
    "MKNOD",
    "NET_RAW",
    "SETGID",
    "SETUID",
    "SETFCAP",
    "SETPCAP",
    "NET_BIND_SERVICE",
    "SYS_CHROOT",
    "KILL",
    "AUDIT_WRITE",
];

/// The name that stands for all capabilities.
const ALL: &str = "ALL";

/// A name in a container's `capabilities.add` that is no Linux capability.
#[derive(Debug, thiserror::Error)]
#[error("unknown capability {0:?}")]
pub(super) struct UnknownCapability(String);

/// Returns a container's capabilities as `CAP_…` names. The result is limited to `own`, this
/// process's bounding set, because it cannot grant others.
pub(super) fn resolve(
    requested: &Capabilities,
    privileged: bool,
    own: CapabilitySet,
) -> Result<Vec<String>, UnknownCapability> {
    let added = requested.add.iter().map(|name| parse(name)).collect::<Result<Vec<_>, _>>()?;
    // An unknown capability is never granted, so there is nothing to drop.
    let dropped: Vec<_> = requested.drop.iter().filter_map(|name| parse(name).ok()).collect();

    let mut granted = Vec::new();
    for (name, _) in own.iter_names() {
        if privileged || is_granted(name, &added, &dropped) {
            granted.push(format!("CAP_{name}"));
        }
    }
    Ok(granted)
}

/// Returns whether an unprivileged container gets a capability. Its own name takes precedence over `ALL`, and
/// dropping over adding.
fn is_granted(name: &str, added: &[&str], dropped: &[&str]) -> bool {
    if dropped.contains(&name) {
        return false;
    }
    if added.contains(&name) {
        return true;
    }
    if dropped.contains(&ALL) {
        return false;
    }
    added.contains(&ALL) || DEFAULT_CAPABILITIES.contains(&name)
}

/// Returns the canonical form of a capability's name: uppercase, and without `CAP_`.
fn parse(name: &str) -> Result<&'static str, UnknownCapability> {
    let uppercase = name.to_ascii_uppercase();
    let short = uppercase.trim_prefix("CAP_");
    if short == ALL {
        return Ok(ALL);
    }
    match CapabilitySet::all().iter_names().find(|(known, _)| *known == short) {
        Some((known, _)) => Ok(known),
        None => Err(UnknownCapability(name.to_owned())),
    }
}

/// Returns this process's capability bounding set, which is empty if it cannot be read.
pub(super) fn bounding_set() -> CapabilitySet {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("CapBnd:")).unwrap_or_default();
    let Ok(bits) = u64::from_str_radix(mask.trim(), 16) else {
        tracing::debug!("failed to read the capability bounding set, so containers get no capabilities");
        return CapabilitySet::empty();
    };
    CapabilitySet::from_bits_retain(bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(add: &[&str], drop: &[&str], privileged: bool, own: u64, expected: &[&str]) {
        let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let requested = Capabilities { add: list(add), drop: list(drop) };
        let expected: Vec<String> = expected.iter().map(|name| format!("CAP_{name}")).collect();
        assert_eq!(resolve(&requested, privileged, CapabilitySet::from_bits_retain(own)).unwrap(), expected);
    }

    #[test]
    fn capabilities_are_added_and_dropped() {
        check(&["NET_ADMIN"], &["ALL"], false, u64::MAX, &["NET_ADMIN"]);
        check(&[], &["ALL"], false, u64::MAX, &[]);
        check(&["ALL"], &["CHOWN"], false, 0b11, &["DAC_OVERRIDE"]);
        check(&["KILL", "CHOWN"], &["ALL", "KILL"], false, u64::MAX, &["CHOWN"]);
        check(&[], &["FLY", "CHOWN"], false, 0b11, &["DAC_OVERRIDE"]);
        check(&["cap_kill"], &["ALL"], false, u64::MAX, &["KILL"]);
    }

    #[test]
    fn container_gets_default_capabilities_and_privileged_gets_bounding_set() {
        assert_eq!(resolve(&Capabilities::default(), false, CapabilitySet::all()).unwrap().len(), 14);
        check(&[], &[], true, 0b101, &["CHOWN", "DAC_READ_SEARCH"]);
        let unknown = Capabilities { add: vec!["FLY".into()], drop: vec![] };
        assert!(resolve(&unknown, false, CapabilitySet::empty()).is_err());
    }
}
