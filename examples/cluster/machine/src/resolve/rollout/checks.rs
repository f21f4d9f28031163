//! Checks changed settings against the Nodes. A change is refused only for what it makes worse, so that a repair passes.

use std::net::IpAddr;

use kube_api_values::quantity::parse_nanos;

use crate::config::ResolvedSettings;
use crate::config::validation::InvalidSetting;
use crate::host::headroom::Headroom;
use crate::state::rollout::NodeFacts;

const EVICTION_FIELD: &str = "evictionHard";
const RESERVED_FIELD: &str = "systemReserved";

const MIB: u64 = 1024 * 1024;
const NANOS_PER_UNIT: f64 = 1e9;

/// The resources of a Node's capacity, each with its eviction signal.
const RESOURCES: [(&str, Option<&str>); 3] =
    [("cpu", None), ("memory", Some("memory.available")), ("ephemeral-storage", Some("nodefs.available"))];

/// The reason why a change of settings is refused before any machine tries it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsCheckError {
    #[error(transparent)]
    Invalid(InvalidSetting),
    #[error("{ip} is an address of node {node}")]
    AddressOfNode { ip: IpAddr, node: String },
    #[error("node {node} has {capacity} of {resource}, and none would be left for pods")]
    NothingAllocatable { node: String, capacity: String, resource: &'static str },
    #[error("node {node} would evict its pods, since its {signal} is {available_mib}Mi")]
    WouldEvict { node: String, signal: &'static str, available_mib: u64 },
}

/// Checks the change from `old` to `new`. `headroom` is that of the node `local_node`.
pub(crate) fn check(
    old: &ResolvedSettings,
    new: &ResolvedSettings,
    nodes: &[NodeFacts],
    local_node: &str,
    headroom: &[Headroom],
) -> Result<(), SettingsCheckError> {
    let was_invalid = old.invalid_settings();
    if let Some(invalid) = new.invalid_settings().into_iter().find(|invalid| !was_invalid.contains(invalid)) {
        return Err(SettingsCheckError::Invalid(invalid));
    }

    for node in nodes {
        check_addresses(old, new, node)?;
        check_capacity(old, new, node)?;
    }

    // The cluster's thresholds do not apply to a node that has its own.
    if nodes.iter().any(|node| node.name == local_node && node.overrides.contains(EVICTION_FIELD)) {
        return Ok(());
    }

    for &Headroom { signal, available, capacity } in headroom {
        let old_threshold = threshold(old, signal, capacity as f64);
        let new_threshold = threshold(new, signal, capacity as f64);

        if new_threshold > old_threshold.max(available as f64) {
            let node = local_node.to_owned();
            return Err(SettingsCheckError::WouldEvict { node, signal, available_mib: available / MIB });
        }
    }
    Ok(())
}

fn check_addresses(
    old: &ResolvedSettings,
    new: &ResolvedSettings,
    node: &NodeFacts,
) -> Result<(), SettingsCheckError> {
    for &ip in &node.addresses {
        if is_virtual_ip(new, ip) && !is_virtual_ip(old, ip) {
            return Err(SettingsCheckError::AddressOfNode { ip, node: node.name.clone() });
        }
    }
    Ok(())
}

fn is_virtual_ip(settings: &ResolvedSettings, ip: IpAddr) -> bool {
    let is_in_range = settings.load_balancer_range.is_some_and(|(first, last)| (first..=last).contains(&ip));
    is_in_range || settings.virtual_ip == Some(ip)
}

fn check_capacity(
    old: &ResolvedSettings,
    new: &ResolvedSettings,
    node: &NodeFacts,
) -> Result<(), SettingsCheckError> {
    for (resource, signal) in RESOURCES {
        let Some(text) = node.capacity.get(resource) else { continue };
        let Some(capacity) = amount(text).filter(|capacity| *capacity > 0.0) else { continue };

        let old_withheld = withheld(old, node, resource, signal, capacity);
        let new_withheld = withheld(new, node, resource, signal, capacity);
        if new_withheld >= capacity && new_withheld > old_withheld {
            let node = node.name.clone();
            return Err(SettingsCheckError::NothingAllocatable { node, capacity: text.clone(), resource });
        }
    }
    Ok(())
}

/// Returns how much of a node's resource the settings keep from pods. The fields that the node overrides do not count.
fn withheld(
    settings: &ResolvedSettings,
    node: &NodeFacts,
    resource: &str,
    signal: Option<&str>,
    capacity: f64,
) -> f64 {
    let mut total = 0.0;
    if !node.overrides.contains(RESERVED_FIELD)
        && let Some(reserved) = settings.system_reserved.get(resource)
    {
        total += amount(reserved).unwrap_or_default();
    }
    if !node.overrides.contains(EVICTION_FIELD)
        && let Some(signal) = signal
    {
        total += threshold(settings, signal, capacity);
    }
    total
}

/// Returns the hard eviction threshold of `signal` as an absolute amount, or zero if it is unset or invalid.
fn threshold(settings: &ResolvedSettings, signal: &str, capacity: f64) -> f64 {
    let Some(text) = settings.eviction_hard.get(signal) else { return 0.0 };
    match text.strip_suffix('%') {
        Some(percent) => percent.parse::<f64>().map_or(0.0, |percent| capacity * percent / 100.0),
        None => amount(text).unwrap_or_default(),
    }
}

/// Parses a quantity into its base unit, such as bytes or cores.
fn amount(quantity: &str) -> Option<f64> {
    parse_nanos(quantity).map(|nanos| nanos as f64 / NANOS_PER_UNIT)
}
