//! Topology hints, which assign an endpoint to a zone or node.
//!
//! A Service prefers nearby endpoints with `spec.trafficDistribution`, or uses the topology mode annotation
//! to allocate endpoints to zones in proportion to their CPU.

use super::EndpointSliceReconcileInput;
use crate::objects::nodes::{ZONE_LABEL, is_ready};
use crate::runner::{EventToRecord, Severity, reference};
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointHints, ForNode, ForZone};
use kube_api_values::quantity::Quantity;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The topology mode annotations, in order of precedence.
const TOPOLOGY_MODE_ANNOTATIONS: [&str; 2] =
    ["service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"];
const CONTROL_PLANE_LABELS: [&str; 2] =
    ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];
/// The fraction by which an endpoint's load may exceed its even share.
const OVERLOAD_THRESHOLD: f64 = 0.2;

/// Whether a Service's topology mode is `Auto`, which allocates endpoints to zones in proportion to their CPU.
pub(super) fn is_topology_mode_auto(service: &Service) -> bool {
    let annotations = service.metadata.annotations.as_ref();
    let mode = annotations.and_then(|all| TOPOLOGY_MODE_ANNOTATIONS.iter().find_map(|name| all.get(*name)));
    mode.is_some_and(|mode| mode == "Auto" || mode == "auto")
}

/// Sets the hints on the endpoints of one address type, and returns an Event for the Service if one is due.
/// `had_hints` tells whether any endpoint had hints before.
pub(super) fn add_hints(
    view: &EndpointSliceReconcileInput,
    address_type: &str,
    had_hints: bool,
    endpoints: Vec<&mut Endpoint>,
) -> Option<EventToRecord> {
    let is_ready_endpoint = |endpoint: &&mut Endpoint| {
        endpoint.conditions.as_ref().is_some_and(|conditions| conditions.ready == Some(true))
    };
    let mut ready: Vec<&mut Endpoint> = endpoints.into_iter().filter(is_ready_endpoint).collect();
    if is_topology_mode_auto(&view.service) {
        let (severity, reason, message) = match allocate_to_zones(&view.nodes, &mut ready) {
            Ok(()) if had_hints => return None,
            Ok(()) => {
                let message = "Topology Aware Hints has been enabled".to_owned();
                (Severity::Normal, "TopologyAwareHintsEnabled", message)
            }
            Err(why) => (Severity::Warning, "TopologyAwareHintsDisabled", why),
        };
        let message = format!("{message}, addressType: {address_type}");
        return Some(EventToRecord { about: reference(view.service.as_ref()), severity, reason, message });
    }
    let distribution = view.service.spec.as_ref().and_then(|spec| spec.traffic_distribution.as_deref());
    if let Some("PreferClose" | "PreferSameZone" | "PreferSameNode") = distribution {
        ready
            .into_iter()
            .for_each(|endpoint| set_local_hints(endpoint, distribution == Some("PreferSameNode")));
    }

    (had_hints && view.was_topology_mode_auto).then(|| EventToRecord {
        about: reference(view.service.as_ref()),
        severity: Severity::Warning,
        reason: "TopologyAwareHintsDisabled",
        message: format!("Topology Aware Hints has been disabled, addressType: {address_type}"),
    })
}

fn set_local_hints(endpoint: &mut Endpoint, on_node: bool) {
    let for_zones = endpoint.zone.clone().map(|name| vec![ForZone { name }]);
    let for_nodes = endpoint.node_name.clone().filter(|_| on_node).map(|name| vec![ForNode { name }]);
    let any = for_zones.is_some() || for_nodes.is_some();
    endpoint.hints = any.then_some(EndpointHints { for_nodes, for_zones });
}

/// Hints each endpoint to its own zone, then moves hints from zones with a surplus to zones with a deficit.
fn allocate_to_zones(nodes: &[Arc<Node>], endpoints: &mut [&mut Endpoint]) -> Result<(), String> {
    let ratios = cpu_ratios(nodes)
        .ok_or("Insufficient Node information: allocatable CPU or zone not specified on one or more nodes")?;
    let mut surplus = desired_per_zone(&ratios, endpoints.len())?;
    surplus.values_mut().for_each(|desired| *desired = -*desired);
    for endpoint in endpoints.iter() {
        let zone = endpoint.zone.clone().ok_or("One or more endpoints do not have a zone specified")?;
        *surplus.entry(zone).or_default() += 1.0;
    }
    let mut moves = redistribute(surplus);
    for endpoint in endpoints {
        let zone = endpoint.zone.clone().unwrap_or_default();
        let at = moves.iter().position(|(from, _)| *from == zone);
        let name = at.map_or(zone, |at| moves.swap_remove(at).1);
        endpoint.hints = Some(EndpointHints { for_zones: Some(vec![ForZone { name }]), for_nodes: None });
    }
    Ok(())
}

/// Returns the reassignments that balance the zones, as one `(from, to)` zone pair per endpoint.
fn redistribute(mut surplus: BTreeMap<String, f64>) -> Vec<(String, String)> {
    let mut moves = Vec::new();
    loop {
        let by_size = |a: &(&String, &f64), b: &(&String, &f64)| a.1.total_cmp(b.1);
        let most = surplus.iter().max_by(by_size);
        let least = surplus.iter().min_by(by_size);
        let Some(((from_zone, extra), (to_zone, missing))) = most.zip(least) else { return moves };
        let extra = *extra;
        let missing = -*missing;
        if extra.max(missing) < 1.0 || extra.min(missing) < 0.5 {
            return moves;
        }
        let from_zone = from_zone.clone();
        let to_zone = to_zone.clone();
        surplus.insert(from_zone.clone(), extra - 1.0);
        surplus.insert(to_zone.clone(), 1.0 - missing);
        moves.push((from_zone, to_zone));
    }
}

/// Returns the desired number of endpoints for each zone.
fn desired_per_zone(
    ratios: &BTreeMap<String, f64>,
    endpoints: usize,
) -> Result<BTreeMap<String, f64>, String> {
    let numbers = format!("({endpoints} endpoints, {} zones)", ratios.len());
    if ratios.len() > endpoints {
        return Err(format!("Insufficient number of endpoints {numbers}"));
    }
    let all = endpoints as f64;
    let least = |ratio: f64| (ratio * all / (1.0 + OVERLOAD_THRESHOLD)).ceil();
    if ratios.values().map(|ratio| least(*ratio)).sum::<f64>() > all {
        let why =
            "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold";
        return Err(format!("{why} {numbers}"));
    }
    Ok(ratios.iter().map(|(zone, ratio)| (zone.clone(), (ratio * all).max(least(*ratio)))).collect())
}

/// Returns each zone's share of the allocatable CPU. Returns `None` with fewer than two zones, or if a
/// node lacks a zone or allocatable CPU.
fn cpu_ratios(nodes: &[Arc<Node>]) -> Option<BTreeMap<String, f64>> {
    let mut zones: BTreeMap<String, f64> = BTreeMap::new();
    for (zone, millis) in nodes.iter().filter_map(zone_and_cpu) {
        if zone.is_empty() || millis == 0 {
            return None;
        }
        *zones.entry(zone).or_default() += millis as f64;
    }
    let all: f64 = zones.values().sum();
    (zones.len() > 1)
        .then(|| zones.into_iter().map(|(zone, zone_millis)| (zone, zone_millis / all)).collect())
}

/// Returns a node's zone and allocatable millicores, or `None` for an unready or control plane node.
pub(super) fn zone_and_cpu(node: &Arc<Node>) -> Option<(String, i64)> {
    let labels = node.metadata.labels.as_ref();
    let label = |name: &str| labels.and_then(|labels| labels.get(name));
    let is_worker = !CONTROL_PLANE_LABELS.iter().any(|name| label(name).is_some());
    let allocatable = node.status.as_ref().and_then(|status| status.allocatable.as_ref()?.get("cpu"));
    let cpu = allocatable.and_then(|cpu| cpu.0.parse::<Quantity>().ok());
    let zone = label(ZONE_LABEL).cloned().unwrap_or_default();
    (is_ready(node) && is_worker).then(|| (zone, cpu.map_or(0, Quantity::millis)))
}
