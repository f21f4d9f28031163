//! Builds DaemonSet pods, and finds the target node of a pod.

use crate::objects::pods::Pod;
use crate::workloads::replicaset::pod_from_template;
use crate::workloads::revisions::REVISION_HASH_LABEL;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{
    self as core, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Toleration,
};
use kube_ctrl_informer::Field;

/// The node field that `matchFields` can select on.
pub(super) const NODE_NAME_FIELD: &str = "metadata.name";

/// The node condition taints that every DaemonSet pod tolerates, as key and effect.
const NODE_CONDITION_TAINTS: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
const NETWORK_UNAVAILABLE_TAINT: &str = "node.kubernetes.io/network-unavailable";

/// The annotation in which the API server counts the edits of a DaemonSet's template.
const TEMPLATE_GENERATION_ANNOTATION: &str = "deprecated.daemonset.template.generation";
/// The label that holds the template generation from which a pod was created.
const TEMPLATE_GENERATION_LABEL: &str = "pod-template-generation";

/// Builds the DaemonSet's pod for a node.
pub(crate) fn new_pod(set: &DaemonSet, revision_hash: &str, node: &str) -> core::Pod {
    let mut pod = pod_from_template(set, set.spec.given().map(|spec| &spec.template));

    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert(REVISION_HASH_LABEL.into(), revision_hash.into());
    if let Some(generation) = template_generation(set) {
        labels.insert(TEMPLATE_GENERATION_LABEL.into(), generation.clone());
    }

    let spec = pod.spec.get_or_insert_default();
    spec.tolerations = Some(tolerations(spec));

    // This replaces the template's required node affinity, which the node is already known to satisfy.
    let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    affinity.required_during_scheduling_ignored_during_execution = Some(node_name_selector(node));
    pod
}

/// Returns the node that a pod is bound to, or else the node named by its node affinity.
pub(super) fn target_node(pod: &Pod) -> Option<&str> {
    let spec = pod.spec.as_ref()?;
    if let Some(bound) = spec.node_name.as_deref()
        && !bound.is_empty()
    {
        return Some(bound);
    }

    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    required
        .node_selector_terms
        .iter()
        .flat_map(|term| term.match_fields.iter().flatten())
        .filter(|field| field.key == NODE_NAME_FIELD && field.operator == "In")
        .find_map(|field| field.values.as_ref()?.first())
        .map(String::as_str)
}

/// Whether the DaemonSet's template has not been edited since the pod was created.
pub(super) fn has_current_generation(set: &DaemonSet, pod: &Pod) -> bool {
    let label = pod.metadata.labels.as_ref().and_then(|labels| labels.get(TEMPLATE_GENERATION_LABEL));
    label.is_some() && label == template_generation(set)
}

/// Returns the tolerations of a DaemonSet pod: those of its template, plus the node condition taints.
pub(super) fn tolerations(pod: &PodSpec) -> Vec<Toleration> {
    let mut tolerations = pod.tolerations.clone().unwrap_or_default();
    for (key, effect) in NODE_CONDITION_TAINTS {
        add_toleration(&mut tolerations, key, effect);
    }

    // A pod in the host's network does not depend on the pod network.
    if pod.host_network == Some(true) {
        add_toleration(&mut tolerations, NETWORK_UNAVAILABLE_TAINT, "NoSchedule");
    }
    tolerations
}

fn add_toleration(tolerations: &mut Vec<Toleration>, key: &str, effect: &str) {
    let toleration = Toleration {
        key: Some(key.into()),
        operator: Some("Exists".into()),
        effect: Some(effect.into()),
        ..Toleration::default()
    };

    // Replacing the template's own toleration drops its `tolerationSeconds`, so that the pod is never evicted.
    let existing = tolerations.iter_mut().find(|existing| {
        existing.key == toleration.key
            && existing.operator == toleration.operator
            && existing.effect == toleration.effect
    });
    match existing {
        Some(existing) => *existing = toleration,
        None => tolerations.push(toleration),
    }
}

fn node_name_selector(node: &str) -> NodeSelector {
    let name = NodeSelectorRequirement {
        key: NODE_NAME_FIELD.into(),
        operator: "In".into(),
        values: Some(vec![node.to_owned()]),
    };
    let term = NodeSelectorTerm { match_fields: Some(vec![name]), match_expressions: None };
    NodeSelector { node_selector_terms: vec![term] }
}

fn template_generation(set: &DaemonSet) -> Option<&String> {
    set.metadata.annotations.as_ref()?.get(TEMPLATE_GENERATION_ANNOTATION)
}
