//! Pod affinity terms and topology spread constraints, in a form that a [`Snapshot`](crate::Snapshot) can keep counts
//! for.

mod label_query;
mod pod_query;
mod pod_terms;

pub(crate) use label_query::{LabelKeysMode, LabelQuery};
pub(crate) use pod_query::{NamespacedLabel, NamespacedPodSelector, PodQuery};
pub(crate) use pod_terms::{
    MAX_TERMS, NodeInclusionPolicy, PodTerms, SpreadConstraint, TallyKey, TopologyCountKind,
    WhenUnsatisfiable, spread_query,
};

/// The topology key for which each node is its own domain; no label can have this key.
pub(crate) const PER_NODE: &str = "";

/// The well-known node label for the hostname.
pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";
/// The well-known node label for the zone.
pub(crate) const ZONE: &str = "topology.kubernetes.io/zone";
