//! Whether a set's pod belongs on a node.

use super::pod::tolerations;
use crate::tainteviction::tolerates;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{
    Node, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Taint, Toleration,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelectorRequirement;
use kube::core::{Expression, SelectorExt};
use kube_ctrl_informer::Field;
use std::collections::BTreeMap;

/// What a node is to a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// It is to have a pod.
    Wanted,
    /// It gets no new pod, but keeps one that it has.
    Kept,
    /// It is to have none.
    Unfit,
}

/// What a set asks of its nodes.
#[derive(Debug)]
pub(super) struct Fit {
    pod: PodSpec,
    tolerations: Vec<Toleration>,
}

impl Fit {
    pub(super) fn of(set: &DaemonSet) -> Self {
        let pod = set.spec.given().and_then(|spec| spec.template.spec.clone()).unwrap_or_default();
        Self { tolerations: tolerations(&pod), pod }
    }

    pub(super) fn on(&self, node: &Node) -> Place {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let named = self.pod.node_name.as_deref().is_none_or(|wanted| wanted.is_empty() || wanted == name);
        if !named || !self.selects(node, name) {
            return Place::Unfit;
        }
        let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
        let endures = |taint: &Taint| self.tolerations.iter().any(|toleration| tolerates(toleration, taint));
        let keeps_off = |effect: &str| taints.iter().any(|taint| taint.effect == effect && !endures(taint));
        match (keeps_off("NoExecute"), keeps_off("NoSchedule")) {
            (true, _) => Place::Unfit,
            (false, true) => Place::Kept,
            (false, false) => Place::Wanted,
        }
    }

    fn selects(&self, node: &Node, name: &str) -> bool {
        let none = BTreeMap::new();
        let labels = node.metadata.labels.as_ref().unwrap_or(&none);
        let mut wanted = self.pod.node_selector.iter().flatten();
        let affinity = self.pod.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
        let required =
            affinity.and_then(|node| node.required_during_scheduling_ignored_during_execution.as_ref());
        wanted.all(|(label, value)| labels.get(label) == Some(value))
            && required.is_none_or(|required| {
                required.node_selector_terms.iter().any(|term| matches(term, labels, name))
            })
    }
}

/// Whether all that a term asks for is so; one that asks for nothing fits no node.
fn matches(term: &NodeSelectorTerm, labels: &BTreeMap<String, String>, name: &str) -> bool {
    let (expressions, fields) = (term.match_expressions.iter().flatten(), term.match_fields.iter().flatten());
    let names = BTreeMap::from([("metadata.name".to_owned(), name.to_owned())]);
    let asks = expressions.clone().next().is_some() || fields.clone().next().is_some();
    asks && expressions.into_iter().all(|asked| holds(asked, labels))
        && fields.into_iter().all(|asked| holds(asked, &names))
}

fn holds(asked: &NodeSelectorRequirement, labels: &BTreeMap<String, String>) -> bool {
    let compare = |fits: fn(&i64, &i64) -> bool| {
        let limit = asked.values.iter().flatten().next().and_then(|value| value.parse().ok());
        let value = labels.get(&asked.key).and_then(|value| value.parse().ok());
        value.zip(limit).is_some_and(|(value, limit)| fits(&value, &limit))
    };
    match asked.operator.as_str() {
        "Gt" => compare(i64::gt),
        "Lt" => compare(i64::lt),
        _ => {
            let NodeSelectorRequirement { key, operator, values } = asked.clone();
            let expression = Expression::try_from(LabelSelectorRequirement { key, operator, values });
            expression.is_ok_and(|expression| expression.matches(labels))
        }
    }
}
