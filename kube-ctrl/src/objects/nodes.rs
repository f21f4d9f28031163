//! Reads a node's conditions, taints and topology.

use k8s_openapi::api::core::v1::{Node, NodeCondition, Taint, Toleration};

/// The node label for the zone.
pub(crate) const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The node label for the region.
pub(crate) const REGION_LABEL: &str = "topology.kubernetes.io/region";

/// Returns the node condition of the given type.
pub(crate) fn condition<'a>(node: &'a Node, type_: &str) -> Option<&'a NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == type_)
}

/// Returns the status of a node condition, or `None` if the node has never reported it.
pub(crate) fn condition_status<'a>(node: &'a Node, type_: &str) -> Option<&'a str> {
    condition(node, type_).map(|condition| condition.status.as_str())
}

/// Whether the node's `Ready` condition is `True`.
pub(crate) fn is_ready(node: &Node) -> bool {
    condition_status(node, "Ready") == Some("True")
}

/// Returns upstream's zone key, which joins a node's region and zone. Empty if the node has neither.
pub(crate) fn zone_key(node: &Node) -> String {
    let label = |name| node.metadata.labels.as_ref()?.get(name).map(String::as_str);
    let region =
        label("failure-domain.beta.kubernetes.io/region").or_else(|| label(REGION_LABEL)).unwrap_or_default();
    let zone =
        label("failure-domain.beta.kubernetes.io/zone").or_else(|| label(ZONE_LABEL)).unwrap_or_default();

    // Zones with the same name in different regions are distinct.
    if region.is_empty() && zone.is_empty() { String::new() } else { format!("{region}:\0:{zone}") }
}

pub(crate) fn taints(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

/// Whether a toleration matches a taint.
pub(crate) fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let toleration = kube_api_values::taint::Toleration {
        key: toleration.key.as_deref(),
        operator: toleration.operator.as_deref(),
        value: toleration.value.as_deref(),
        effect: toleration.effect.as_deref(),
    };
    let taint = kube_api_values::taint::Taint {
        key: &taint.key,
        value: taint.value.as_deref(),
        effect: &taint.effect,
    };
    toleration.tolerates(taint)
}
