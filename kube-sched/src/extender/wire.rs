//! The extender's request and response types.
//!
//! Upstream's decoder matches field names case-insensitively, and extenders rely on that. A response therefore passes
//! through [`lowercase_keys`] first, and its top-level fields have lowercase serde names. Go encodes an empty list or
//! map as `null`, so those fields are optional.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

/// A node sent to an extender: its name, and the raw object for extenders that are not `nodeCacheCapable`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExtenderNode<'a> {
    pub(crate) name: &'a str,
    pub(crate) object: Option<&'a RawValue>,
}

/// The request body of the filter and prioritize verbs.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ExtenderArgs<'a> {
    pod: &'a RawValue,
    nodes: Option<NodeList<'a>>,
    node_names: Option<Vec<&'a str>>,
}

#[derive(Debug, Serialize)]
struct NodeList<'a> {
    metadata: EmptyListMeta,
    items: Vec<&'a RawValue>,
}

#[derive(Debug, Serialize)]
struct EmptyListMeta {}

impl<'a> ExtenderArgs<'a> {
    /// Builds a request with only node names if the extender is `nodeCacheCapable`, and with Node objects
    /// otherwise.
    pub(super) fn new(pod: &'a RawValue, nodes: &[ExtenderNode<'a>], node_cache_capable: bool) -> Self {
        if node_cache_capable {
            let names = nodes.iter().map(|node| node.name).collect();
            Self { pod, nodes: None, node_names: Some(names) }
        } else {
            let items = nodes.iter().filter_map(|node| node.object).collect();
            Self { pod, nodes: Some(NodeList { metadata: EmptyListMeta {}, items }), node_names: None }
        }
    }
}

/// The response of the filter verb.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct ExtenderFilterResult {
    nodes: Option<PartialNodeList>,
    #[serde(rename = "nodenames")]
    node_names: Option<Vec<String>>,
    #[serde(rename = "failednodes")]
    failed_nodes: Option<BTreeMap<String, String>>,
    #[serde(rename = "failedandunresolvablenodes")]
    failed_and_unresolvable_nodes: Option<BTreeMap<String, String>>,
    /// The extender's error message; empty or absent on success.
    pub(super) error: Option<String>,
}

/// A `NodeList`, reduced to the names of its nodes.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct PartialNodeList {
    items: Option<Vec<PartialNode>>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
struct PartialNode {
    metadata: NodeMetadata,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
struct NodeMetadata {
    name: String,
}

impl PartialNodeList {
    fn into_names(self) -> Vec<String> {
        self.items.unwrap_or_default().into_iter().map(|node| node.metadata.name).collect()
    }
}

/// The nodes that passed an extender's filter, and the reasons for those that failed. Nodes missing from the
/// response are filtered out too.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct FilteredNodes {
    pub(crate) feasible: Vec<String>,
    pub(crate) failed: BTreeMap<String, String>,
    /// The failed nodes on which preemption would not help.
    pub(crate) unresolvable: BTreeMap<String, String>,
}

impl ExtenderFilterResult {
    /// Returns the filtered nodes of a response without an error.
    pub(super) fn into_nodes(self, node_cache_capable: bool) -> FilteredNodes {
        // Only a `nodeCacheCapable` extender may answer with names, but it may also answer with objects.
        let feasible = match self.node_names {
            Some(names) if node_cache_capable => names,
            _ => self.nodes.map_or_default(PartialNodeList::into_names),
        };

        // A node that is in both maps counts as unresolvable.
        let unresolvable = self.failed_and_unresolvable_nodes.unwrap_or_default();
        let mut failed = self.failed_nodes.unwrap_or_default();
        failed.retain(|name, _| !unresolvable.contains_key(name));

        FilteredNodes { feasible, failed, unresolvable }
    }
}

/// A node's score, from 0 to 10.
#[derive(Debug, Deserialize)]
pub(super) struct HostPriority {
    pub(super) host: String,
    pub(super) score: i64,
}

/// The pods that preemption would evict from one node.
#[derive(Debug, Clone)]
pub(crate) struct NodePreemptionVictims<'a> {
    pub(crate) node: &'a str,
    pub(crate) pods: Vec<ExtenderVictim<'a>>,
    /// The number of victims whose eviction violates a PDB.
    pub(crate) violations: usize,
}

/// A victim sent to an extender: its UID, and the raw object for extenders that are not `nodeCacheCapable`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExtenderVictim<'a> {
    pub(crate) uid: &'a str,
    pub(crate) object: Option<&'a RawValue>,
}

impl<'a> NodePreemptionVictims<'a> {
    fn as_objects(&self) -> Victims<&'a RawValue> {
        let pods = self.pods.iter().filter_map(|pod| pod.object).collect();
        Victims { pods, violations: self.violations }
    }

    fn as_uids(&self) -> Victims<MetaPod<'a>> {
        let pods = self.pods.iter().map(|pod| MetaPod { uid: pod.uid }).collect();
        Victims { pods, violations: self.violations }
    }
}

/// The request body of the preempt verb.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ExtenderPreemptionArgs<'a> {
    pod: &'a RawValue,
    node_name_to_victims: Option<BTreeMap<&'a str, Victims<&'a RawValue>>>,
    node_name_to_meta_victims: Option<BTreeMap<&'a str, Victims<MetaPod<'a>>>>,
}

/// Upstream's `Victims` and `MetaVictims`, which differ only in how they represent a pod.
#[derive(Debug, Serialize)]
struct Victims<P> {
    #[serde(rename = "Pods")]
    pods: Vec<P>,
    #[serde(rename = "NumPDBViolations")]
    violations: usize,
}

#[derive(Debug, Serialize)]
struct MetaPod<'a> {
    #[serde(rename = "UID")]
    uid: &'a str,
}

impl<'a> ExtenderPreemptionArgs<'a> {
    /// Builds a request with only the victims' UIDs if the extender is `nodeCacheCapable`, and with Pod objects
    /// otherwise.
    pub(super) fn new(
        pod: &'a RawValue,
        candidates: &[NodePreemptionVictims<'a>],
        node_cache_capable: bool,
    ) -> Self {
        if node_cache_capable {
            let victims = candidates.iter().map(|candidate| (candidate.node, candidate.as_uids())).collect();
            Self { pod, node_name_to_victims: None, node_name_to_meta_victims: Some(victims) }
        } else {
            let victims =
                candidates.iter().map(|candidate| (candidate.node, candidate.as_objects())).collect();
            Self { pod, node_name_to_victims: Some(victims), node_name_to_meta_victims: None }
        }
    }
}

/// The response of the preempt verb: the victims' UIDs for each remaining node.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ExtenderPreemptionResult {
    #[serde(rename = "nodenametometavictims")]
    pub(super) node_name_to_meta_victims: Option<BTreeMap<String, Option<AcceptedVictims>>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct AcceptedVictims {
    #[serde(rename = "Pods")]
    pods: Option<Vec<AcceptedVictim>>,
}

#[derive(Debug, Deserialize)]
struct AcceptedVictim {
    #[serde(rename = "UID")]
    uid: String,
}

impl AcceptedVictims {
    pub(super) fn into_uids(self) -> Vec<String> {
        self.pods.unwrap_or_default().into_iter().map(|pod| pod.uid).collect()
    }
}

/// The request body of the bind verb.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ExtenderBindingArgs<'a> {
    pub(super) pod_name: &'a str,
    pub(super) pod_namespace: &'a str,
    #[serde(rename = "PodUID")]
    pub(super) pod_uid: &'a str,
    pub(super) node: &'a str,
}

/// The response of the bind verb.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ExtenderBindingResult {
    /// The extender's error message; empty or absent on success.
    pub(super) error: Option<String>,
}

/// Lowercases the top-level field names of a response, or of each object in an array.
pub(super) fn lowercase_keys(response: Value) -> Value {
    match response {
        Value::Object(fields) => {
            Value::Object(fields.into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect())
        }
        Value::Array(items) => items.into_iter().map(lowercase_keys).collect(),
        other => other,
    }
}
