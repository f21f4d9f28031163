//! Topology hints, which assign an endpoint to a zone or node.
//!
//! A Service prefers nearby endpoints with `spec.trafficDistribution`, or uses the topology mode annotation
//! to allocate endpoints to zones in proportion to their CPU.

use super::EndpointSliceReconcileInput;
use crate::objects::nodes::{ZONE_LABEL, is_ready};
use crate::runner::EventToRecord;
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

/// The reason why endpoints cannot be allocated to zones. The text goes into an Event on the Service.
#[derive(Debug, thiserror::Error)]
enum AllocationError {
    #[error("Insufficient Node information: allocatable CPU or zone not specified on one or more nodes")]
    InsufficientNodeInformation,
    #[error("One or more endpoints do not have a zone specified")]
    EndpointWithoutZone,
    #[error("Insufficient number of endpoints ({endpoints} endpoints, {zones} zones)")]
    TooFewEndpoints { endpoints: usize, zones: usize },
    #[error(
        "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold \
         ({endpoints} endpoints, {zones} zones)"
    )]
    Overloaded { endpoints: usize, zones: usize },
}

/// The move of one endpoint's hint from its own zone to another.
struct Reassignment {
    from: String,
    to: String,
}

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
    mut endpoints: Vec<&mut Endpoint>,
) -> Option<EventToRecord> {
    let service = view.service.as_ref();
    endpoints.retain(|endpoint| {
        endpoint.conditions.as_ref().is_some_and(|conditions| conditions.ready == Some(true))
    });

    // The annotation takes precedence over `trafficDistribution`.
    if is_topology_mode_auto(service) {
        return match allocate_to_zones(&view.nodes, &mut endpoints) {
            Ok(()) if had_hints => None,
            Ok(()) => {
                let message = format!("Topology Aware Hints has been enabled, addressType: {address_type}");
                Some(EventToRecord::normal(service, "TopologyAwareHintsEnabled", message))
            }
            Err(error) => {
                let message = format!("{error}, addressType: {address_type}");
                Some(EventToRecord::warning(service, "TopologyAwareHintsDisabled", message))
            }
        };
    }

    let distribution = service.spec.as_ref().and_then(|spec| spec.traffic_distribution.as_deref());
    if let Some(distribution @ ("PreferClose" | "PreferSameZone" | "PreferSameNode")) = distribution {
        for endpoint in endpoints {
            endpoint.hints = local_hints(endpoint, distribution);
        }
    }

    if had_hints && view.was_topology_mode_auto {
        let message = format!("Topology Aware Hints has been disabled, addressType: {address_type}");
        return Some(EventToRecord::warning(service, "TopologyAwareHintsDisabled", message));
    }
    None
}

/// Returns the hints for an endpoint's own zone and, with `PreferSameNode`, for its own node.
fn local_hints(endpoint: &Endpoint, distribution: &str) -> Option<EndpointHints> {
    let for_zones = endpoint.zone.clone().map(|name| vec![ForZone { name }]);
    let for_nodes = if distribution == "PreferSameNode" {
        endpoint.node_name.clone().map(|name| vec![ForNode { name }])
    } else {
        None
    };

    if for_zones.is_none() && for_nodes.is_none() {
        return None;
    }
    Some(EndpointHints { for_nodes, for_zones })
}

/// Hints each endpoint to its own zone, then moves hints from zones with a surplus to zones with a deficit.
fn allocate_to_zones(nodes: &[Arc<Node>], endpoints: &mut [&mut Endpoint]) -> Result<(), AllocationError> {
    let ratios = cpu_ratios(nodes).ok_or(AllocationError::InsufficientNodeInformation)?;
    let desired = desired_per_zone(&ratios, endpoints.len())?;

    // A zone's surplus is the number of its endpoints minus the number that it should have.
    let mut surplus: BTreeMap<String, f64> =
        desired.into_iter().map(|(zone, count)| (zone, -count)).collect();
    for endpoint in endpoints.iter() {
        let zone = endpoint.zone.clone().ok_or(AllocationError::EndpointWithoutZone)?;
        *surplus.entry(zone).or_default() += 1.0;
    }

    let mut reassignments = redistribute(surplus);
    for endpoint in endpoints {
        let zone = endpoint.zone.clone().unwrap_or_default();
        let name = match reassignments.iter().position(|reassignment| reassignment.from == zone) {
            Some(index) => reassignments.swap_remove(index).to,
            None => zone,
        };
        endpoint.hints = Some(EndpointHints { for_zones: Some(vec![ForZone { name }]), for_nodes: None });
    }
    Ok(())
}

/// Returns the reassignments that balance the zones.
fn redistribute(mut surplus: BTreeMap<String, f64>) -> Vec<Reassignment> {
    let mut reassignments = Vec::new();
    while let Some((from, &most)) = surplus.iter().max_by(|(_, a), (_, b)| a.total_cmp(b))
        && let Some((to, &least)) = surplus.iter().min_by(|(_, a), (_, b)| a.total_cmp(b))
    {
        // A move is made only if one zone is off by a whole endpoint, and the other by at least half of one.
        let missing = -least;
        if most.max(missing) < 1.0 || most.min(missing) < 0.5 {
            break;
        }

        let reassignment = Reassignment { from: from.clone(), to: to.clone() };
        surplus.insert(reassignment.from.clone(), most - 1.0);
        surplus.insert(reassignment.to.clone(), least + 1.0);
        reassignments.push(reassignment);
    }
    reassignments
}

/// Returns the desired number of endpoints for each zone.
fn desired_per_zone(
    ratios: &BTreeMap<String, f64>,
    endpoints: usize,
) -> Result<BTreeMap<String, f64>, AllocationError> {
    let zones = ratios.len();
    if zones > endpoints {
        return Err(AllocationError::TooFewEndpoints { endpoints, zones });
    }

    let mut desired = BTreeMap::new();
    let mut required = 0.0;
    for (zone, ratio) in ratios {
        let share = ratio * endpoints as f64;
        let minimum = (share / (1.0 + OVERLOAD_THRESHOLD)).ceil();
        required += minimum;
        desired.insert(zone.clone(), share.max(minimum));
    }
    if required > endpoints as f64 {
        return Err(AllocationError::Overloaded { endpoints, zones });
    }
    Ok(desired)
}

/// Returns each zone's share of the allocatable CPU. Returns `None` with fewer than two zones, or if a
/// node lacks a zone or allocatable CPU.
fn cpu_ratios(nodes: &[Arc<Node>]) -> Option<BTreeMap<String, f64>> {
    let mut zones: BTreeMap<String, f64> = BTreeMap::new();
    for capacity in nodes.iter().filter_map(|node| zone_and_cpu(node)) {
        let NodeCapacity { zone: Some(zone), millicores: Some(millicores) } = capacity else { return None };
        *zones.entry(zone).or_default() += millicores as f64;
    }
    if zones.len() < 2 {
        return None;
    }

    let total: f64 = zones.values().sum();
    Some(zones.into_iter().map(|(zone, millicores)| (zone, millicores / total)).collect())
}

/// A node's contribution to the CPU of its zone.
#[derive(PartialEq, Eq)]
pub(super) struct NodeCapacity {
    zone: Option<String>,
    /// The allocatable CPU, unless the node reports none.
    millicores: Option<i64>,
}

/// Returns a node's zone and allocatable CPU, or `None` for an unready or control plane node.
pub(super) fn zone_and_cpu(node: &Node) -> Option<NodeCapacity> {
    let labels = node.metadata.labels.as_ref();
    let label = |name: &str| labels.and_then(|labels| labels.get(name));
    if !is_ready(node) || CONTROL_PLANE_LABELS.iter().any(|name| label(name).is_some()) {
        return None;
    }

    let zone = label(ZONE_LABEL).filter(|zone| !zone.is_empty()).cloned();
    let allocatable = node.status.as_ref().and_then(|status| status.allocatable.as_ref()?.get("cpu"));
    let cpu = allocatable.and_then(|cpu| cpu.0.parse::<Quantity>().ok());
    let millicores = cpu.map(Quantity::millis).filter(|millicores| *millicores != 0);
    Some(NodeCapacity { zone, millicores })
}
