//! The `NodeAffinity` plugin, which handles `nodeSelector` and node affinity.

use k8s_openapi::api::core::v1::{
    NodeAffinity as AddedAffinity, NodeSelectorRequirement, NodeSelectorTerm, PreferredSchedulingTerm,
};
use serde::Deserialize;

use crate::Error;
use crate::field_error::FieldErrors;
use crate::framework::{
    ClusterEvent, Cycle, FeasibleNodes, Filter, Hint, NodeFilter, NodeScore, Plugin, PluginArgs, PreFilter,
    QueueingHints, Reason, ResultDependencies, Score, Status, normalize,
};
use crate::node::NodeInfo;
use crate::plugins::args::{check_affinity, decode, errors_to_result};
use crate::pod::PodInfo;
use crate::selector::{meets, term_matches};
use crate::snapshot::{LabelKey, LabelValue, NodeId, NodeView, Snapshot};

/// Rejects nodes that do not match a pod's `nodeSelector` or required node affinity; scores nodes by its preferred
/// terms.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeAffinity {
    /// Node affinity added to every pod of the profile. Default: none.
    pub added_affinity: Option<AddedAffinity>,
}

impl NodeAffinity {
    /// The plugin's name.
    pub const NAME: &str = "NodeAffinity";

    /// Parses `NodeAffinityArgs`.
    ///
    /// # Errors
    /// [`Error::PluginArgs`] for unknown fields and invalid node selector terms.
    pub fn from_args(args: &PluginArgs) -> Result<Self, Error> {
        let plugin: Self = decode(Self::NAME, args, &["addedAffinity"])?;
        let mut errors = FieldErrors::default();
        if let Some(affinity) = &plugin.added_affinity {
            check_affinity("addedAffinity", affinity, &mut errors);
        }
        errors_to_result(Self::NAME, errors)?;
        Ok(plugin)
    }

    fn enforced_terms(&self) -> Option<&[NodeSelectorTerm]> {
        let added = self.added_affinity.as_ref()?;
        let selector = added.required_during_scheduling_ignored_during_execution.as_ref()?;
        Some(&selector.node_selector_terms)
    }

    fn matches_node(&self, pod: &PodInfo, node: &NodeInfo) -> bool {
        matches_pod_affinity(pod, node)
            && self.enforced_terms().is_none_or(|terms| any_term_matches(terms, node))
    }
}

impl Plugin for NodeAffinity {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    crate::takes_part!(PreFilter, Filter, Score, QueueingHints);
}

fn required_terms(pod: &PodInfo) -> Option<&[NodeSelectorTerm]> {
    let affinity = pod.spec()?.affinity.as_ref()?.node_affinity.as_ref()?;
    let selector = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    Some(&selector.node_selector_terms)
}

fn preferred_terms(pod: &PodInfo) -> &[PreferredSchedulingTerm] {
    let affinity = pod.spec().and_then(|spec| spec.affinity.as_ref()?.node_affinity.as_ref());
    affinity
        .and_then(|affinity| affinity.preferred_during_scheduling_ignored_during_execution.as_deref())
        .unwrap_or_default()
}

/// Returns the node names that a term allows through `In` requirements on `metadata.name`, if it has any.
fn node_names(term: &NodeSelectorTerm) -> Option<Vec<&str>> {
    let mut allowed: Option<Vec<&str>> = None;
    for requirement in term.match_fields.iter().flatten() {
        if requirement.key != "metadata.name" || requirement.operator != "In" {
            continue;
        }
        // All requirements of a term must hold, so their lists intersect.
        let listed: Vec<&str> = requirement.values.iter().flatten().map(String::as_str).collect();
        match &mut allowed {
            Some(allowed) => allowed.retain(|name| listed.contains(name)),
            None => allowed = Some(listed),
        }
    }
    allowed
}

impl PreFilter for NodeAffinity {
    /// Narrows down the nodes when every term selects nodes by name, as DaemonSet pods do.
    fn pre_filter(&self, cycle: &Cycle<'_>) -> Result<FeasibleNodes, Status> {
        let Some(terms) = required_terms(cycle.pod) else { return Ok(FeasibleNodes::All) };
        let mut names = Vec::new();
        for term in terms {
            let Some(allowed) = node_names(term) else { return Ok(FeasibleNodes::All) };
            names.extend(allowed);
        }
        if names.is_empty() && !terms.is_empty() {
            return Err(Status::unresolvable("pod affinity terms conflict"));
        }

        names.sort_unstable();
        names.dedup();
        let nodes = names.iter().filter_map(|name| cycle.snapshot.node(name));
        Ok(FeasibleNodes::Only(nodes.map(|node| node.id()).collect()))
    }
}

/// A node label requirement, compiled to the snapshot's interned IDs where possible.
enum CompiledNodeSelectorRequirement<'a> {
    In(Option<LabelKey>, Vec<LabelValue>),
    NotIn(Option<LabelKey>, Vec<LabelValue>),
    /// A requirement with an operator other than `In` or `NotIn`, evaluated on the label's string value.
    Text(&'a NodeSelectorRequirement),
}

impl<'a> CompiledNodeSelectorRequirement<'a> {
    fn compile(snapshot: &Snapshot, requirement: &'a NodeSelectorRequirement) -> Self {
        // A key or a value without an ID is on no node.
        let key = snapshot.label_key(&requirement.key);
        let values = requirement.values.iter().flatten().filter_map(|value| snapshot.label_value(value));
        match requirement.operator.as_str() {
            "In" => Self::In(key, values.collect()),
            "NotIn" => Self::NotIn(key, values.collect()),
            _ => Self::Text(requirement),
        }
    }

    fn meets(&self, node: NodeView<'_>) -> bool {
        match self {
            Self::In(key, values) => has_label_in(node, *key, values),
            Self::NotIn(key, values) => !has_label_in(node, *key, values),
            Self::Text(requirement) => {
                let value = node.info().and_then(|info| info.labels.get(&requirement.key));
                meets(requirement, value.map(String::as_str))
            }
        }
    }
}

fn has_label_in(node: NodeView<'_>, key: Option<LabelKey>, values: &[LabelValue]) -> bool {
    key.and_then(|key| node.label(key)).is_some_and(|value| values.contains(&value))
}

/// A `NodeSelectorTerm` compiled against the snapshot.
struct CompiledNodeSelectorTerm<'a> {
    labels: Vec<CompiledNodeSelectorRequirement<'a>>,
    fields: &'a [NodeSelectorRequirement],
}

impl<'a> CompiledNodeSelectorTerm<'a> {
    fn compile(snapshot: &Snapshot, term: &'a NodeSelectorTerm) -> Self {
        let labels = term
            .match_expressions
            .iter()
            .flatten()
            .map(|requirement| CompiledNodeSelectorRequirement::compile(snapshot, requirement))
            .collect();
        Self { labels, fields: term.match_fields.as_deref().unwrap_or_default() }
    }

    fn compile_all(snapshot: &Snapshot, terms: &'a [NodeSelectorTerm]) -> Vec<Self> {
        terms.iter().map(|term| Self::compile(snapshot, term)).collect()
    }

    fn matches(&self, node: NodeView<'_>) -> bool {
        // An empty term matches no node.
        (!self.labels.is_empty() || !self.fields.is_empty())
            && self.labels.iter().all(|requirement| requirement.meets(node))
            && self.fields.iter().all(|field| field.key == "metadata.name" && meets(field, Some(node.name())))
    }
}

/// A pod's compiled `nodeSelector` and required node affinity.
pub(super) struct RequiredNodeAffinity<'a> {
    /// The `nodeSelector` pairs; `None` for a key or value that no node has.
    selector: Vec<Option<(LabelKey, LabelValue)>>,
    terms: Option<Vec<CompiledNodeSelectorTerm<'a>>>,
}

impl<'a> RequiredNodeAffinity<'a> {
    /// Compiles the pod's `nodeSelector` and required node affinity; returns `None` if it has neither.
    pub(super) fn for_pod(cycle: &Cycle<'a>) -> Option<Self> {
        let snapshot = cycle.snapshot;
        let mut selector = Vec::new();
        if let Some(labels) = &cycle.pod.spec()?.node_selector {
            for (key, value) in labels {
                selector.push(snapshot.label_key(key).zip(snapshot.label_value(value)));
            }
        }
        let terms =
            required_terms(cycle.pod).map(|terms| CompiledNodeSelectorTerm::compile_all(snapshot, terms));

        if selector.is_empty() && terms.is_none() {
            return None;
        }
        Some(Self { selector, terms })
    }

    /// Whether a node matches the `nodeSelector` and the required terms.
    pub(super) fn matches(&self, node: NodeView<'_>) -> bool {
        let selected =
            self.selector.iter().all(|pair| pair.is_some_and(|(key, value)| node.label(key) == Some(value)));
        selected && self.terms.as_ref().is_none_or(|terms| terms.iter().any(|term| term.matches(node)))
    }
}

/// Filters nodes by the profile's `addedAffinity` and the pod's own required node affinity.
struct NodeAffinityFilter<'a> {
    enforced: Option<Vec<CompiledNodeSelectorTerm<'a>>>,
    own: Option<RequiredNodeAffinity<'a>>,
}

impl Filter for NodeAffinity {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        let enforced =
            self.enforced_terms().map(|terms| CompiledNodeSelectorTerm::compile_all(cycle.snapshot, terms));
        let own = RequiredNodeAffinity::for_pod(cycle);
        if enforced.is_none() && own.is_none() {
            return None;
        }
        Some(Box::new(NodeAffinityFilter { enforced, own }))
    }
}

impl NodeFilter for NodeAffinityFilter<'_> {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        if self.enforced.as_ref().is_some_and(|terms| !terms.iter().any(|term| term.matches(node))) {
            return Err(Status::unresolvable(Reason::EnforcedNodeAffinity));
        }
        if self.own.as_ref().is_none_or(|own| own.matches(node)) {
            Ok(())
        } else {
            Err(Status::unresolvable(Reason::NodeAffinity))
        }
    }

    fn reach(&self) -> ResultDependencies {
        ResultDependencies::Node
    }
}

struct NodeAffinityScorer<'a> {
    snapshot: &'a Snapshot,
    terms: Vec<(i64, CompiledNodeSelectorTerm<'a>)>,
}

impl Score for NodeAffinity {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>, _feasible: &[NodeId]) -> Option<Box<dyn NodeScore + 'a>> {
        let snapshot = cycle.snapshot;
        let added = self.added_affinity.as_ref();
        let added =
            added.and_then(|added| added.preferred_during_scheduling_ignored_during_execution.as_deref());
        let mut terms = Vec::new();
        for term in preferred_terms(cycle.pod).iter().chain(added.unwrap_or_default()) {
            if term.weight != 0 {
                terms.push((
                    i64::from(term.weight),
                    CompiledNodeSelectorTerm::compile(snapshot, &term.preference),
                ));
            }
        }

        if terms.is_empty() {
            return None;
        }
        Some(Box::new(NodeAffinityScorer { snapshot, terms }))
    }
}

impl NodeScore for NodeAffinityScorer<'_> {
    fn score(&mut self, nodes: &[NodeId], scores: &mut [i64]) {
        for (node, score) in nodes.iter().zip(scores) {
            let view = self.snapshot.view(*node);
            *score = self.terms.iter().filter(|(_, term)| term.matches(view)).map(|(weight, _)| weight).sum();
        }
    }

    fn normalize(&mut self, scores: &mut [i64]) {
        normalize(scores, false);
    }

    fn reach(&self) -> ResultDependencies {
        ResultDependencies::Node
    }
}

fn matches_pod_affinity(pod: &PodInfo, node: &NodeInfo) -> bool {
    let mut selector = pod.spec().and_then(|spec| spec.node_selector.as_ref()).into_iter().flatten();
    selector.all(|(key, value)| node.labels.get(key) == Some(value))
        && required_terms(pod).is_none_or(|terms| any_term_matches(terms, node))
}

fn any_term_matches(terms: &[NodeSelectorTerm], node: &NodeInfo) -> bool {
    terms.iter().any(|term| term_matches(term, &node.name, &node.labels))
}

impl QueueingHints for NodeAffinity {
    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        let should_queue = match event {
            ClusterEvent::NodeAdded(node) => self.matches_node(pod, node),
            ClusterEvent::NodeUpdated { old, new } => {
                !self.matches_node(pod, old) && self.matches_node(pod, new)
            }
            ClusterEvent::PodUpdated { old, new } => {
                let old_selectors = old.spec().map(|spec| (&spec.node_selector, &spec.affinity));
                let new_selectors = new.spec().map(|spec| (&spec.node_selector, &spec.affinity));
                new.uid == pod.uid && old_selectors != new_selectors
            }
            ClusterEvent::Unknown => true,
            _ => false,
        };
        if should_queue { Hint::Queue } else { Hint::Skip }
    }
}
