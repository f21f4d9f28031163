//! Pod affinity terms and topology spread constraints, in a form that a [`Snapshot`](crate::Snapshot) can keep counts
//! for.

mod label_query;
mod pod_query;
mod pod_terms;

pub(crate) use label_query::LabelQuery;
pub(crate) use pod_query::NamespacedLabel;
pub(crate) use pod_query::{NamespacedPodSelector, PodQuery};
pub(crate) use pod_terms::MAX_TERMS;
pub(crate) use pod_terms::spread_query;
pub(crate) use pod_terms::{NodeInclusionPolicy, PodTerms, SpreadConstraint, TallyKey, TopologyCountKind};

/// The topology key for which each node is its own domain; no label can have this key.
pub(crate) const PER_NODE: &str = "";

/// The well-known node label for the hostname.
pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";
/// The well-known node label for the zone.
pub(crate) const ZONE: &str = "topology.kubernetes.io/zone";
