//! A naive reference implementation of pod affinity and topology spread, which follows the API documentation
//! on plain objects without indexes. Tests compare the plugins against it.

mod spread;
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PodAffinityTerm, WeightedPodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};

use crate::selector::labels_match;
use crate::{NodeInfo, PodInfo};

pub(super) type LabelMap = BTreeMap<String, String>;

/// A cluster modeled as plain maps of objects.
#[derive(Debug, Default)]
pub(super) struct ReferenceCluster {
    pub(super) nodes: BTreeMap<String, Arc<NodeInfo>>,
    /// The assigned pods and their node names, by pod key.
    pub(super) pods: BTreeMap<String, (PodInfo, String)>,
    pub(super) namespaces: BTreeMap<String, LabelMap>,
}

/// A pod's required and preferred affinity terms.
type AffinityTerms = (Vec<PodAffinityTerm>, Vec<WeightedPodAffinityTerm>);

fn affinity(pod: &PodInfo) -> AffinityTerms {
    let affinity = pod.spec().and_then(|s| s.affinity.as_ref()?.pod_affinity.clone()).unwrap_or_default();
    (
        affinity.required_during_scheduling_ignored_during_execution.unwrap_or_default(),
        affinity.preferred_during_scheduling_ignored_during_execution.unwrap_or_default(),
    )
}

fn anti_affinity(pod: &PodInfo) -> AffinityTerms {
    let affinity =
        pod.spec().and_then(|s| s.affinity.as_ref()?.pod_anti_affinity.clone()).unwrap_or_default();
    (
        affinity.required_during_scheduling_ignored_during_execution.unwrap_or_default(),
        affinity.preferred_during_scheduling_ignored_during_execution.unwrap_or_default(),
    )
}

/// Extends a selector with the pod's own values for `keys`, as `matchLabelKeys` and `mismatchLabelKeys` do.
pub(super) fn with_keys(
    selector: Option<&LabelSelector>,
    keys: Option<&Vec<String>>,
    labels: Option<&LabelMap>,
    operator: &str,
) -> Option<LabelSelector> {
    let mut selector = selector?.clone();
    for key in keys.into_iter().flatten() {
        if let Some(value) = labels.and_then(|labels| labels.get(key)) {
            selector.match_expressions.get_or_insert_default().push(LabelSelectorRequirement {
                key: key.clone(),
                operator: operator.to_owned(),
                values: Some(vec![value.clone()]),
            });
        }
    }
    Some(selector)
}

impl ReferenceCluster {
    /// Whether an affinity term of `owner` selects `other`.
    fn term_selects(&self, owner: &PodInfo, term: &PodAffinityTerm, other: &PodInfo) -> bool {
        let named = term.namespaces.clone().unwrap_or_default();
        let by_name = if named.is_empty() && term.namespace_selector.is_none() {
            owner.namespace() == other.namespace()
        } else {
            named.iter().any(|name| name == other.namespace())
        };
        let by_label = term.namespace_selector.is_some()
            && labels_match(term.namespace_selector.as_ref(), self.namespaces.get(other.namespace()));
        let selector =
            with_keys(term.label_selector.as_ref(), term.match_label_keys.as_ref(), owner.labels(), "In");
        let selector =
            with_keys(selector.as_ref(), term.mismatch_label_keys.as_ref(), owner.labels(), "NotIn");
        (by_name || by_label) && labels_match(selector.as_ref(), other.labels())
    }

    /// Returns the assigned pods with their nodes, skipping pods whose node does not exist.
    pub(super) fn assigned_pods(&self) -> impl Iterator<Item = (&PodInfo, &NodeInfo)> {
        self.pods.values().filter_map(|(pod, node)| Some((pod, &**self.nodes.get(node)?)))
    }

    /// Returns the pod affinity rejection reason for a node, or `""` if it is feasible.
    pub(super) fn affinity_verdict(&self, pod: &PodInfo, node: &NodeInfo) -> &'static str {
        let same_domain = |key: &str, other: &NodeInfo| {
            node.labels.contains_key(key) && node.labels.get(key) == other.labels.get(key)
        };
        let required = affinity(pod).0;
        let selected_by_all =
            |other: &PodInfo| required.iter().all(|term| self.term_selects(pod, term, other));
        let somewhere = self.assigned_pods().any(|(other, other_node)| {
            selected_by_all(other)
                && required.iter().any(|term| other_node.labels.contains_key(&term.topology_key))
        });
        let labelled = required.iter().all(|term| node.labels.contains_key(&term.topology_key));
        let here = required.iter().all(|term| {
            self.assigned_pods().any(|(other, other_node)| {
                selected_by_all(other) && same_domain(&term.topology_key, other_node)
            })
        });
        if !labelled || !(here || (!somewhere && selected_by_all(pod))) {
            return "node(s) didn't match pod affinity rules";
        }
        let avoids = |owner: &PodInfo, other: &PodInfo, other_node: &NodeInfo| {
            let terms = anti_affinity(owner).0;
            terms.iter().any(|term| {
                self.term_selects(owner, term, other) && same_domain(&term.topology_key, other_node)
            })
        };
        if self.assigned_pods().any(|(other, other_node)| avoids(pod, other, other_node)) {
            return "node(s) didn't match pod anti-affinity rules";
        }
        if self.assigned_pods().any(|(other, other_node)| avoids(other, pod, other_node)) {
            return "node(s) didn't satisfy existing pods anti-affinity rules";
        }
        ""
    }

    /// Returns the nodes' normalized pod affinity scores, with a `hardPodAffinityWeight` of 1.
    #[expect(clippy::cast_possible_truncation, clippy::cast_precision_loss, reason = "small numbers")]
    pub(super) fn affinity_scores(&self, pod: &PodInfo, nodes: &[Arc<NodeInfo>]) -> Vec<i64> {
        let raw: Vec<i64> = nodes.iter().map(|node| self.raw_affinity_score(pod, node)).collect();
        let min = raw.iter().min().unwrap();
        let max = raw.iter().max().unwrap();
        let scale = |score: &i64| match max - min {
            0 => 0,
            range => (100.0 * ((score - min) as f64 / range as f64)) as i64,
        };
        raw.iter().map(scale).collect()
    }

    fn raw_affinity_score(&self, pod: &PodInfo, node: &NodeInfo) -> i64 {
        let mut total = 0;
        for (other, other_node) in self.assigned_pods() {
            let same_domain = |key: &String| {
                let keys: BTreeSet<_> = [node.labels.get(key), other_node.labels.get(key)].into();
                keys.len() == 1 && !keys.contains(&None)
            };
            let mut add = |owner: &PodInfo, term: &PodAffinityTerm, target: &PodInfo, weight: i32| {
                if self.term_selects(owner, term, target) && same_domain(&term.topology_key) {
                    total += i64::from(weight);
                }
            };
            for (owner, target) in [(pod, other), (other, pod)] {
                for weighted in affinity(owner).1 {
                    add(owner, &weighted.pod_affinity_term, target, weighted.weight);
                }
                for weighted in anti_affinity(owner).1 {
                    add(owner, &weighted.pod_affinity_term, target, -weighted.weight);
                }
            }
            for term in affinity(other).0 {
                add(other, &term, pod, 1);
            }
        }
        total
    }
}
