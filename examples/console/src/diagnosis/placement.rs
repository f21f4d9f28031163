//! Compares what a pending pod asks for with the nodes, which the scheduler's message only counts.

use kube_api_values::quantity::parse_nanos;
use serde_json::Value;

use super::kind::NODE;
use super::object::is_true;
use super::{Container, Finding, Observed, node};
use crate::target::text;

/// Finds a node selector or request that no node can meet, even when it is empty, or else volumes that keep all
/// pods off a node.
pub(super) fn check(pod: &Value, observed: &Observed) -> Option<Finding> {
    let nodes = observed.list(NODE, "").filter(|it| !it.is_empty() && !observed.is_truncated(NODE, ""))?;
    unknown_label(pod, nodes)
        .or_else(|| Container::all(pod).iter().find_map(|it| oversized_request(it, nodes)))
        .or_else(|| nodes.iter().filter(|it| is_true(it, "DiskPressure")).find_map(node::volume_shortage))
}

fn unknown_label(pod: &Value, nodes: &[Value]) -> Option<Finding> {
    let mut selector = pod["spec"]["nodeSelector"].as_object()?.iter();
    let (key, value) =
        selector.find(|(key, value)| nodes.iter().all(|node| node["metadata"]["labels"][key] != **value))?;

    let finding = Finding::info(format!("no node has the label {key}={} of its nodeSelector", text(value)));
    Some(finding.remedy("Label a node, or correct the selector."))
}

fn oversized_request(container: &Container<'_>, nodes: &[Value]) -> Option<Finding> {
    container.spec["resources"]["requests"].as_object()?.iter().find_map(|(resource, request)| {
        let allocatable =
            nodes.iter().map(|node| node["status"]["allocatable"][resource].as_str().unwrap_or("0"));
        let largest = allocatable.max_by_key(|it| parse_nanos(it))?;

        let request = text(request);
        let text = format!(
            "{} requests {request} of {resource}, and the largest node has {largest}",
            container.title()
        );
        let remedy = "Lower the request and check its unit. Without a request, the limit counts as one.";
        (parse_nanos(request) > parse_nanos(largest)).then(|| Finding::info(text).remedy(remedy))
    })
}
