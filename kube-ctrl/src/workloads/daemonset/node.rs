//! Decides whether a DaemonSet's pod should run on a node.

use super::pod::{NODE_NAME_FIELD, tolerations};
use crate::objects::label_index::Labels;
use crate::objects::nodes::{self, tolerates};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Toleration,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelectorRequirement;
use kube::core::{Expression, SelectorExt};
use kube_ctrl_informer::Field;
use std::cmp::Ordering;

/// A node's eligibility for a DaemonSet's pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeEligibility {
    /// The node should run a daemon pod.
    ShouldRun,
    /// The node gets no new daemon pod, but an existing pod keeps running.
    KeepRunning,
    /// The node must not run a daemon pod.
    Ineligible,
}

/// A DaemonSet's requirements on nodes: node name, selector, affinity and tolerations.
#[derive(Debug)]
pub(super) struct DaemonPodNodeConstraints {
    pod: PodSpec,
    /// The template's tolerations, and those that the controller adds to every pod.
    tolerations: Vec<Toleration>,
}

impl DaemonPodNodeConstraints {
    pub(super) fn new(set: &DaemonSet) -> Self {
        let pod = set.spec.given().and_then(|spec| spec.template.spec.clone()).unwrap_or_default();
        Self { tolerations: tolerations(&pod), pod }
    }

    pub(super) fn eligibility(&self, node: &Node) -> NodeEligibility {
        if !self.selects(node) || self.has_untolerated_taint(node, "NoExecute") {
            NodeEligibility::Ineligible
        } else if self.has_untolerated_taint(node, "NoSchedule") {
            NodeEligibility::KeepRunning
        } else {
            NodeEligibility::ShouldRun
        }
    }

    /// Whether a node matches the template's `nodeName`, `nodeSelector` and required node affinity.
    fn selects(&self, node: &Node) -> bool {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let required_name = self.pod.node_name.as_deref().unwrap_or_default();
        if !required_name.is_empty() && required_name != name {
            return false;
        }

        let no_labels = Labels::new();
        let labels = node.metadata.labels.as_ref().unwrap_or(&no_labels);
        if self.pod.node_selector.iter().flatten().any(|(key, value)| labels.get(key) != Some(value)) {
            return false;
        }

        let Some(affinity) = self.required_node_affinity() else { return true };
        affinity.node_selector_terms.iter().any(|term| matches_term(term, labels, name))
    }

    fn required_node_affinity(&self) -> Option<&NodeSelector> {
        let affinity = self.pod.affinity.as_ref()?.node_affinity.as_ref()?;
        affinity.required_during_scheduling_ignored_during_execution.as_ref()
    }

    fn has_untolerated_taint(&self, node: &Node, effect: &str) -> bool {
        nodes::taints(node)
            .iter()
            .filter(|taint| taint.effect == effect)
            .any(|taint| !self.tolerations.iter().any(|toleration| tolerates(toleration, taint)))
    }
}

/// Whether a node meets all requirements of a node selector term. An empty term matches no node.
fn matches_term(term: &NodeSelectorTerm, labels: &Labels, name: &str) -> bool {
    let label_requirements = term.match_expressions.as_deref().unwrap_or_default();
    let field_requirements = term.match_fields.as_deref().unwrap_or_default();
    if label_requirements.is_empty() && field_requirements.is_empty() {
        return false;
    }

    // Fields are matched with the same operators as labels.
    let fields = Labels::from([(NODE_NAME_FIELD.to_owned(), name.to_owned())]);
    label_requirements.iter().all(|requirement| matches_requirement(requirement, labels))
        && field_requirements.iter().all(|requirement| matches_requirement(requirement, &fields))
}

/// Whether labels meet a requirement. An invalid requirement is never met.
fn matches_requirement(requirement: &NodeSelectorRequirement, labels: &Labels) -> bool {
    match requirement.operator.as_str() {
        "Gt" => compare_as_integers(requirement, labels) == Some(Ordering::Greater),
        "Lt" => compare_as_integers(requirement, labels) == Some(Ordering::Less),
        // The other operators are those of label selectors.
        _ => {
            let NodeSelectorRequirement { key, operator, values } = requirement.clone();
            let expression = Expression::try_from(LabelSelectorRequirement { key, operator, values });
            expression.is_ok_and(|expression| expression.matches(labels))
        }
    }
}

/// Compares a label's value with the requirement's. Returns `None` if either is missing or not an integer.
fn compare_as_integers(requirement: &NodeSelectorRequirement, labels: &Labels) -> Option<Ordering> {
    let value: i64 = labels.get(&requirement.key)?.parse().ok()?;
    let limit: i64 = requirement.values.as_ref()?.first()?.parse().ok()?;
    Some(value.cmp(&limit))
}
