//! Checks changed settings against the Nodes. A change is refused only for what it makes worse, so that a repair passes.

use std::net::IpAddr;

use kube_api_values::quantity::parse_nanos;

use crate::config::ResolvedSettings;
use crate::host::headroom::Headroom;
use crate::state::rollout::NodeFacts;

const EVICTION_FIELD: &str = "evictionHard";
const RESERVED_FIELD: &str = "systemReserved";

/// The resources of a Node's capacity, each with its eviction signal.
const RESOURCES: [(&str, Option<&str>); 3] =
    [("cpu", None), ("memory", Some("memory.available")), ("ephemeral-storage", Some("nodefs.available"))];

/// Checks the change from `old` to `new`. `headroom` is that of the node `local`.
pub(crate) fn check(
    old: &ResolvedSettings,
    new: &ResolvedSettings,
    nodes: &[NodeFacts],
    (local, headroom): (&str, &[Headroom]),
) -> Result<(), String> {
    let was_invalid = old.invalid_settings();
    if let Some(invalid) = new.invalid_settings().iter().find(|invalid| !was_invalid.contains(invalid)) {
        return Err(invalid.to_string());
    }

    for node in nodes {
        check_addresses(old, new, node)?;
        check_capacity(old, new, node)?;
    }

    let is_overridden =
        nodes.iter().any(|node| node.name == local && node.overrides.contains(EVICTION_FIELD));
    for Headroom { signal, available, capacity } in headroom.iter().filter(|_| !is_overridden) {
        let minimum = |settings| threshold(settings, signal, *capacity as f64);
        if minimum(new) > minimum(old).max(*available as f64) {
            return Err(format!(
                "node {local} would evict its pods, since its {signal} is {}Mi",
                available >> 20
            ));
        }
    }
    Ok(())
}

fn check_addresses(old: &ResolvedSettings, new: &ResolvedSettings, node: &NodeFacts) -> Result<(), String> {
    let covers = |settings: &ResolvedSettings, ip: IpAddr| {
        let is_in_range =
            settings.load_balancer_range.is_some_and(|(first, last)| (first..=last).contains(&ip));
        is_in_range || settings.virtual_ip == Some(ip)
    };

    let taken = node.addresses.iter().find(|ip| covers(new, **ip) && !covers(old, **ip));
    taken.map_or(Ok(()), |ip| Err(format!("{ip} is an address of node {}", node.name)))
}

fn check_capacity(old: &ResolvedSettings, new: &ResolvedSettings, node: &NodeFacts) -> Result<(), String> {
    let applies = |field| !node.overrides.contains(field);

    for (resource, signal) in RESOURCES {
        let Some(text) = node.capacity.get(resource) else { continue };
        let Some(capacity) = amount(text).filter(|capacity| *capacity > 0.0) else { continue };

        let withheld = |settings: &ResolvedSettings| {
            let reserved = settings.system_reserved.get(resource).filter(|_| applies(RESERVED_FIELD));
            let reserved = reserved.and_then(|text| amount(text)).unwrap_or_default();
            let signal = signal.filter(|_| applies(EVICTION_FIELD));
            reserved + signal.map_or(0.0, |signal| threshold(settings, signal, capacity))
        };

        if withheld(new) >= capacity && withheld(new) > withheld(old) {
            return Err(format!(
                "node {} has {text} of {resource}, and none would be left for pods",
                node.name
            ));
        }
    }
    Ok(())
}

fn threshold(settings: &ResolvedSettings, signal: &str, capacity: f64) -> f64 {
    let parse = |text: &String| match text.strip_suffix('%') {
        Some(percent) => percent.parse::<f64>().ok().map(|percent| capacity * percent / 100.0),
        None => amount(text),
    };
    settings.eviction_hard.get(signal).and_then(parse).unwrap_or_default()
}

fn amount(quantity: &str) -> Option<f64> {
    parse_nanos(quantity).map(|nanos| nanos as f64 / 1e9)
}
