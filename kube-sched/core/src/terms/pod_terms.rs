//! A pod's parsed affinity terms and topology spread constraints.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    Affinity, Pod, PodAffinityTerm, PodSpec, TopologySpreadConstraint, WeightedPodAffinityTerm,
};

use super::{LabelKeysMode, LabelQuery, NamespacedPodSelector, PER_NODE, PodQuery};

/// The most pod affinity terms and spread constraints of one pod. The time to count their pods grows with the square
/// of their number, and all other pods wait meanwhile.
pub(crate) const MAX_TERMS: usize = 100;

/// The kind of value that the snapshot sums in each topology domain: matching pods, or pods with an affinity term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum TopologyCountKind {
    /// The number of pods that match the selector.
    Matching,
    /// The number of pods that have a required anti-affinity term with this selector.
    RequiredAntiAffinity,
    /// The number of pods that have a required affinity term with this selector.
    RequiredAffinity,
    /// The sum of the weights of pods' preferred terms with this selector; anti-affinity weights are negative.
    Preferred,
}

/// Identifies a pod count that the snapshot keeps per topology domain, by pod selector, topology key and kind
/// of count.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct TallyKey {
    /// The query that selects the matching pods.
    pub query: Arc<PodQuery>,
    /// The topology key, or [`PER_NODE`].
    pub topology: Arc<str>,
    /// The kind of count: pods that match the selector, or pods that have an affinity term with it.
    pub role: TopologyCountKind,
}

/// One pod affinity or anti-affinity term.
#[doc(alias = "PodAffinityTerm")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AffinityTerm {
    /// The query for the pods that the term selects.
    pub query: Arc<PodQuery>,
    /// The topology key: the node label that defines co-location.
    pub topology: Arc<str>,
}

impl AffinityTerm {
    /// Returns the key of the per-domain pod count of the given kind for this term.
    #[must_use]
    pub(crate) fn tally(&self, role: TopologyCountKind) -> TallyKey {
        TallyKey { query: Arc::clone(&self.query), topology: Arc::clone(&self.topology), role }
    }
}

/// A preferred pod affinity or anti-affinity term.
#[doc(alias = "WeightedPodAffinityTerm")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WeightedTerm {
    /// The pod affinity term.
    pub term: AffinityTerm,
    /// The term's weight; negative for anti-affinity.
    pub weight: i64,
}

/// A node inclusion policy: whether nodes that a pod cannot use count when its skew is computed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum NodeInclusionPolicy {
    /// Only nodes that the pod can use count.
    Honor,
    /// All nodes count.
    Ignore,
}

impl NodeInclusionPolicy {
    fn parse(text: Option<&str>) -> Option<Self> {
        match text? {
            "Honor" => Some(Self::Honor),
            "Ignore" => Some(Self::Ignore),
            _ => None,
        }
    }
}

/// The effect on a node that would violate a topology spread constraint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WhenUnsatisfiable {
    /// The node is rejected.
    DoNotSchedule,
    /// The node gets a lower score.
    ScheduleAnyway,
}

/// A topology spread constraint.
#[doc(alias = "TopologySpreadConstraint")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SpreadConstraint {
    /// The query for the pods that count towards the skew.
    pub query: Arc<PodQuery>,
    /// Whether the constraint's selector matches its own pod.
    pub self_match: bool,
    /// The topology key: the node label whose values are the domains.
    pub topology: Arc<str>,
    /// The maximum difference in matching pods between a domain and the emptiest one.
    pub max_skew: i64,
    /// Whether a violation rejects the node or lowers its score.
    pub when_unsatisfiable: WhenUnsatisfiable,
    /// With fewer domains than this, the global minimum is treated as zero.
    pub min_domains: i64,
    /// The `nodeAffinityPolicy`: whether nodes ruled out by the pod's node selector and affinity count.
    pub node_affinity: NodeInclusionPolicy,
    /// The `nodeTaintsPolicy`: whether nodes with taints that the pod does not tolerate count.
    pub node_taints: NodeInclusionPolicy,
}

impl SpreadConstraint {
    /// Parses a constraint on the pods in `namespace` that match `query`. `self_match` tells whether the
    /// constraint's own pod matches.
    pub(crate) fn parse(
        constraint: &TopologySpreadConstraint,
        namespace: &str,
        query: Option<LabelQuery>,
        self_match: bool,
    ) -> Self {
        Self {
            query: spread_query(namespace, query),
            self_match,
            topology: constraint.topology_key.as_str().into(),
            max_skew: constraint.max_skew.into(),
            when_unsatisfiable: match constraint.when_unsatisfiable.as_str() {
                "DoNotSchedule" => WhenUnsatisfiable::DoNotSchedule,
                _ => WhenUnsatisfiable::ScheduleAnyway,
            },
            min_domains: constraint.min_domains.unwrap_or(1).into(),
            node_affinity: NodeInclusionPolicy::parse(constraint.node_affinity_policy.as_deref())
                .unwrap_or(NodeInclusionPolicy::Honor),
            node_taints: NodeInclusionPolicy::parse(constraint.node_taints_policy.as_deref())
                .unwrap_or(NodeInclusionPolicy::Ignore),
        }
    }

    /// Returns the keys of the per-domain and per-node pod counts that this constraint needs.
    pub(crate) fn tallies(&self) -> impl Iterator<Item = TallyKey> {
        [self.by_domain(), self.by_node()].into_iter()
    }

    /// Returns the key under which the snapshot counts this constraint's matching pods per topology domain.
    #[must_use]
    pub(crate) fn by_domain(&self) -> TallyKey {
        self.tally(Arc::clone(&self.topology))
    }

    /// Returns the key under which the snapshot counts this constraint's matching pods per node.
    #[must_use]
    pub(crate) fn by_node(&self) -> TallyKey {
        self.tally(PER_NODE.into())
    }

    fn tally(&self, topology: Arc<str>) -> TallyKey {
        TallyKey { query: Arc::clone(&self.query), topology, role: TopologyCountKind::Matching }
    }
}

/// Builds the query of a spread constraint: the non-terminating pods of one namespace. As in upstream, an
/// empty selector counts no pods.
pub(crate) fn spread_query(namespace: &str, query: Option<LabelQuery>) -> Arc<PodQuery> {
    let labels = query.filter(|query| !query.is_empty());
    let term = NamespacedPodSelector { namespaces: vec![namespace.into()], namespace_query: None, labels };
    Arc::new(PodQuery { terms: vec![term], excludes_terminating: true })
}

/// A pod's affinity and anti-affinity terms and topology spread constraints.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PodTerms {
    /// The query for pods that match all required affinity terms at once.
    pub affinity_query: Option<Arc<PodQuery>>,
    /// The required pod affinity terms.
    pub affinity: Vec<AffinityTerm>,
    /// The required pod anti-affinity terms.
    pub anti_affinity: Vec<AffinityTerm>,
    /// The preferred pod affinity and anti-affinity terms.
    pub preferred: Vec<WeightedTerm>,
    /// The topology spread constraints.
    pub spread: Vec<SpreadConstraint>,
    /// The per-domain pod counts that a snapshot maintains while the pod is assigned, each with the weight
    /// that the pod itself adds.
    pub tallies: Vec<(TallyKey, i64)>,
    /// Whether the pod has more than 100 terms and constraints. None of them is parsed, and the pod is unschedulable.
    pub is_over_limit: bool,
}

impl PodTerms {
    /// Parses a pod's terms; `None` if it has none, as is true of most pods.
    #[must_use]
    pub(crate) fn parse(pod: &Pod) -> Option<Self> {
        let spec = pod.spec.as_ref()?;
        if count_terms(spec) > MAX_TERMS {
            return Some(Self { is_over_limit: true, ..Self::default() });
        }

        let mut terms =
            spec.affinity.as_ref().map(|affinity| parse_affinity(pod, affinity)).unwrap_or_default();
        for constraint in spec.topology_spread_constraints.iter().flatten() {
            terms.add_constraint(pod, constraint);
        }
        terms.tallies = terms.required_tallies();
        if terms.tallies.is_empty() { None } else { Some(terms) }
    }

    /// Returns the keys of the per-domain pod counts for checking required affinity, one for each term's
    /// topology key.
    pub(crate) fn affinity_tallies(&self) -> impl Iterator<Item = TallyKey> {
        self.affinity.iter().filter_map(|term| {
            let query = Arc::clone(self.affinity_query.as_ref()?);
            Some(TallyKey { query, topology: Arc::clone(&term.topology), role: TopologyCountKind::Matching })
        })
    }

    fn add_constraint(&mut self, pod: &Pod, constraint: &TopologySpreadConstraint) {
        let labels = pod.metadata.labels.as_ref();
        let keys = constraint.match_label_keys.as_deref().unwrap_or_default();
        let query = LabelQuery::parse(constraint.label_selector.as_ref())
            .map(|query| query.with_keys(keys, labels, LabelKeysMode::Match));
        let self_match = query.as_ref().is_some_and(|query| query.matches(labels));
        self.spread.push(SpreadConstraint::parse(constraint, namespace_of(pod), query, self_match));
    }

    /// Returns the counters that the pod keeps alive while it is assigned, each with the weight that it adds.
    ///
    /// A `Matching` counter has the weight zero, because the snapshot counts its pods by their labels. The pod holds it
    /// only so that the next pod with the same terms need not count from scratch.
    fn required_tallies(&self) -> Vec<(TallyKey, i64)> {
        let mut tallies: Vec<_> = self.affinity_tallies().map(|key| (key, 0)).collect();
        for term in &self.affinity {
            tallies.push((term.tally(TopologyCountKind::RequiredAffinity), 1));
        }
        for term in &self.anti_affinity {
            tallies.push((term.tally(TopologyCountKind::Matching), 0));
            tallies.push((term.tally(TopologyCountKind::RequiredAntiAffinity), 1));
        }
        for WeightedTerm { term, weight } in &self.preferred {
            tallies.push((term.tally(TopologyCountKind::Matching), 0));
            tallies.push((term.tally(TopologyCountKind::Preferred), *weight));
        }
        for constraint in &self.spread {
            tallies.extend(constraint.tallies().map(|key| (key, 0)));
        }
        tallies
    }
}

fn count_terms(spec: &PodSpec) -> usize {
    let mut count = spec.topology_spread_constraints.as_ref().map_or(0, Vec::len);
    let Some(affinity) = &spec.affinity else { return count };

    if let Some(terms) = &affinity.pod_affinity {
        count += terms.required_during_scheduling_ignored_during_execution.as_ref().map_or(0, Vec::len);
        count += terms.preferred_during_scheduling_ignored_during_execution.as_ref().map_or(0, Vec::len);
    }
    if let Some(terms) = &affinity.pod_anti_affinity {
        count += terms.required_during_scheduling_ignored_during_execution.as_ref().map_or(0, Vec::len);
        count += terms.preferred_during_scheduling_ignored_during_execution.as_ref().map_or(0, Vec::len);
    }
    count
}

fn namespace_of(pod: &Pod) -> &str {
    pod.metadata.namespace.as_deref().unwrap_or("default")
}

fn parse_affinity(pod: &Pod, affinity: &Affinity) -> PodTerms {
    let mut terms = PodTerms::default();
    if let Some(attraction) = &affinity.pod_affinity {
        terms.affinity =
            parse_required(pod, attraction.required_during_scheduling_ignored_during_execution.as_deref());
        terms.preferred =
            parse_preferred(pod, attraction.preferred_during_scheduling_ignored_during_execution.as_deref());
    }
    if let Some(repulsion) = &affinity.pod_anti_affinity {
        terms.anti_affinity =
            parse_required(pod, repulsion.required_during_scheduling_ignored_during_execution.as_deref());
        for preferred in
            parse_preferred(pod, repulsion.preferred_during_scheduling_ignored_during_execution.as_deref())
        {
            terms.preferred.push(WeightedTerm { weight: -preferred.weight, ..preferred });
        }
    }

    // As in upstream, required affinity counts only the pods that match all of its terms.
    if !terms.affinity.is_empty() {
        let mut selectors: Vec<_> =
            terms.affinity.iter().flat_map(|term| term.query.terms.iter().cloned()).collect();
        selectors.sort_unstable();
        selectors.dedup();
        terms.affinity_query = Some(Arc::new(PodQuery { terms: selectors, excludes_terminating: false }));
    }
    terms
}

fn parse_required(pod: &Pod, terms: Option<&[PodAffinityTerm]>) -> Vec<AffinityTerm> {
    terms.unwrap_or_default().iter().map(|term| parse(pod, term)).collect()
}

fn parse_preferred(pod: &Pod, terms: Option<&[WeightedPodAffinityTerm]>) -> Vec<WeightedTerm> {
    let weighted = terms.unwrap_or_default().iter().filter(|term| term.weight != 0);
    weighted
        .map(|term| WeightedTerm { term: parse(pod, &term.pod_affinity_term), weight: term.weight.into() })
        .collect()
}

fn parse(pod: &Pod, term: &PodAffinityTerm) -> AffinityTerm {
    let labels = pod.metadata.labels.as_ref();
    let match_keys = term.match_label_keys.as_deref().unwrap_or_default();
    let mismatch_keys = term.mismatch_label_keys.as_deref().unwrap_or_default();
    let query = LabelQuery::parse(term.label_selector.as_ref())
        .map(|query| query.with_keys(match_keys, labels, LabelKeysMode::Match))
        .map(|query| query.with_keys(mismatch_keys, labels, LabelKeysMode::Mismatch));

    // A term that names no namespace in either way means the pod's own.
    let mut namespaces: Vec<Arc<str>> =
        term.namespaces.iter().flatten().map(|name| name.as_str().into()).collect();
    if namespaces.is_empty() && term.namespace_selector.is_none() {
        namespaces.push(namespace_of(pod).into());
    }
    namespaces.sort_unstable();

    let namespace_query = LabelQuery::parse(term.namespace_selector.as_ref());
    let pod_term = NamespacedPodSelector { namespaces, namespace_query, labels: query };
    AffinityTerm {
        query: Arc::new(PodQuery { terms: vec![pod_term], excludes_terminating: false }),
        topology: term.topology_key.as_str().into(),
    }
}
