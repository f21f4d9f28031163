//! A set's pods: for which node each is, and what a new one is like.

use crate::pods::Pod;
use crate::replicaset::pod_from_template;
use crate::revisions::VERSION;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{
    self as core, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Toleration,
};
use kube_ctrl_informer::Field;

/// What nodes in trouble are tainted with, and the effect.
const TROUBLES: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// What a node without a pod network is tainted with, which is nothing to pods that need none.
const NO_NETWORK: (&str, &str) = ("node.kubernetes.io/network-unavailable", "NoSchedule");
const GENERATION: &str = "deprecated.daemonset.template.generation";
const NODE_NAME: &str = "metadata.name";

/// What the set's pods tolerate: what their template says, and the troubles of nodes.
pub(super) fn tolerations(pod: &PodSpec) -> Vec<Toleration> {
    let mut all = pod.tolerations.clone().unwrap_or_default();
    let network = Some(NO_NETWORK).filter(|_| pod.host_network == Some(true));
    for (key, effect) in TROUBLES.into_iter().chain(network) {
        let own = Toleration {
            key: Some(key.into()),
            operator: Some("Exists".into()),
            effect: Some(effect.into()),
            ..Toleration::default()
        };
        let same = |known: &&mut Toleration| {
            (&known.key, &known.operator, &known.effect) == (&own.key, &own.operator, &own.effect)
        };
        match all.iter_mut().find(same) {
            Some(known) => *known = own,
            None => all.push(own),
        }
    }
    all
}

fn only(node: &str) -> NodeSelector {
    let name = NodeSelectorRequirement {
        key: NODE_NAME.into(),
        operator: "In".into(),
        values: Some(vec![node.to_owned()]),
    };
    let term = NodeSelectorTerm { match_fields: Some(vec![name]), match_expressions: None };
    NodeSelector { node_selector_terms: vec![term] }
}

/// A pod of the set for a node.
pub(super) fn make(set: &DaemonSet, version: &str, node: &str) -> core::Pod {
    let mut pod = pod_from_template(set, set.spec.given().map(|spec| &spec.template));
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.insert(VERSION.into(), version.into());
    if let Some(generation) = set.metadata.annotations.as_ref().and_then(|known| known.get(GENERATION)) {
        labels.insert("pod-template-generation".into(), generation.clone());
    }
    let spec = pod.spec.get_or_insert_default();
    spec.tolerations = Some(tolerations(spec));
    let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    affinity.required_during_scheduling_ignored_during_execution = Some(only(node));
    pod
}

/// The node that a pod is bound to or made for.
pub(super) fn node(pod: &Pod) -> Option<&str> {
    let spec = pod.spec.as_ref()?;
    if let Some(bound) = spec.node_name.as_deref().filter(|name| !name.is_empty()) {
        return Some(bound);
    }
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    let fields = required.node_selector_terms.iter().flat_map(|term| term.match_fields.iter().flatten());
    let mut names = fields.filter(|field| field.key == NODE_NAME && field.operator == "In");
    names.find_map(|field| field.values.as_ref()?.first().map(String::as_str))
}
