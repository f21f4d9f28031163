//! Decides whether a DaemonSet's pod should run on a node.

use super::pod::tolerations;
use crate::objects::nodes::tolerates;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Taint, Toleration,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelectorRequirement;
use kube::core::{Expression, SelectorExt};
use kube_ctrl_informer::Field;
use std::collections::BTreeMap;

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
    tolerations: Vec<Toleration>,
}

impl DaemonPodNodeConstraints {
    pub(super) fn new(set: &DaemonSet) -> Self {
        let pod = set.spec.given().and_then(|spec| spec.template.spec.clone()).unwrap_or_default();
        Self { tolerations: tolerations(&pod), pod }
    }

    pub(super) fn eligibility(&self, node: &Node) -> NodeEligibility {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let named =
            self.pod.node_name.as_deref().is_none_or(|node_name| node_name.is_empty() || node_name == name);
        if !named || !self.matches_node(node, name) {
            return NodeEligibility::Ineligible;
        }
        let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
        let is_tolerated =
            |taint: &Taint| self.tolerations.iter().any(|toleration| tolerates(toleration, taint));
        let has_untolerated =
            |effect: &str| taints.iter().any(|taint| taint.effect == effect && !is_tolerated(taint));
        match (has_untolerated("NoExecute"), has_untolerated("NoSchedule")) {
            (true, _) => NodeEligibility::Ineligible,
            (false, true) => NodeEligibility::KeepRunning,
            (false, false) => NodeEligibility::ShouldRun,
        }
    }

    fn matches_node(&self, node: &Node, name: &str) -> bool {
        let none = BTreeMap::new();
        let labels = node.metadata.labels.as_ref().unwrap_or(&none);
        let mut node_selector = self.pod.node_selector.iter().flatten();
        let affinity = self.pod.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
        let required =
            affinity.and_then(|node| node.required_during_scheduling_ignored_during_execution.as_ref());
        node_selector.all(|(label, value)| labels.get(label) == Some(value))
            && required.is_none_or(|required| {
                required.node_selector_terms.iter().any(|term| matches_term(term, labels, name))
            })
    }
}

/// Whether a node meets all requirements of a node selector term. An empty term matches no node.
fn matches_term(term: &NodeSelectorTerm, labels: &BTreeMap<String, String>, name: &str) -> bool {
    let expressions = term.match_expressions.iter().flatten();
    let fields = term.match_fields.iter().flatten();
    let names = BTreeMap::from([("metadata.name".to_owned(), name.to_owned())]);
    let has_requirements = expressions.clone().next().is_some() || fields.clone().next().is_some();
    has_requirements
        && expressions.into_iter().all(|requirement| matches_requirement(requirement, labels))
        && fields.into_iter().all(|requirement| matches_requirement(requirement, &names))
}

fn matches_requirement(requirement: &NodeSelectorRequirement, labels: &BTreeMap<String, String>) -> bool {
    let compare = |ordering: fn(&i64, &i64) -> bool| {
        let limit = requirement.values.iter().flatten().next().and_then(|value| value.parse().ok());
        let value = labels.get(&requirement.key).and_then(|value| value.parse().ok());
        value.zip(limit).is_some_and(|(value, limit)| ordering(&value, &limit))
    };
    match requirement.operator.as_str() {
        "Gt" => compare(i64::gt),
        "Lt" => compare(i64::lt),
        _ => {
            let NodeSelectorRequirement { key, operator, values } = requirement.clone();
            let expression = Expression::try_from(LabelSelectorRequirement { key, operator, values });
            expression.is_ok_and(|expression| expression.matches(labels))
        }
    }
}
