//! Compares what a pending pod asks for with the nodes, which the scheduler's message only counts.

use k8s_openapi::api::core::v1::{Node, Pod};
use kube_api_values::quantity::parse_nanos;

use super::object::{Conditions, Metadata, SpecAndStatus, quantity};
use super::{Container, Finding, Observed, node};

/// Finds a node selector or request that no node can meet, even when it is empty, or else volumes that keep all
/// pods off a node.
pub(super) fn check(pod: &Pod, observed: &Observed) -> Option<Finding> {
    // A statement about all nodes needs the whole list.
    let nodes = observed.list::<Node>("")?;
    if nodes.is_empty() || !observed.is_complete::<Node>("") {
        return None;
    }

    if let Some(finding) = unknown_label(pod, &nodes) {
        return Some(finding);
    }
    for container in Container::all(pod) {
        if let Some(finding) = oversized_request(&container, &nodes) {
            return Some(finding);
        }
    }
    nodes.into_iter().filter(|node| node.is_true("DiskPressure")).find_map(node::volume_shortage)
}

fn unknown_label(pod: &Pod, nodes: &[&Node]) -> Option<Finding> {
    for (key, value) in pod.spec().node_selector.as_ref()? {
        if !nodes.iter().any(|node| node.labels().get(key) == Some(value)) {
            let finding = Finding::info(format!("no node has the label {key}={value} of its nodeSelector"));
            return Some(finding.remedy("Label a node, or correct the selector."));
        }
    }
    None
}

fn oversized_request(container: &Container<'_>, nodes: &[&Node]) -> Option<Finding> {
    let requests = container.spec.resources.as_ref()?.requests.as_ref()?;

    for (resource, request) in requests {
        let request = request.0.as_str();
        let largest = nodes
            .iter()
            .map(|node| quantity(node.status().allocatable.as_ref(), resource).unwrap_or("0"))
            .max_by_key(|allocatable| parse_nanos(allocatable))?;

        if parse_nanos(request) > parse_nanos(largest) {
            let title = container.title();
            let text =
                format!("{title} requests {request} of {resource}, and the largest node has {largest}");
            let remedy = "Lower the request and check its unit. Without a request, the limit counts as one.";
            return Some(Finding::info(text).remedy(remedy));
        }
    }
    None
}
