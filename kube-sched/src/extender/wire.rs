//! The extender's request and response types. Upstream's decoder matches field names case-insensitively, and
//! extenders rely on that.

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
        let names = nodes.iter().map(|node| node.name);
        let objects = nodes.iter().filter_map(|node| node.object);
        Self {
            pod,
            nodes: (!node_cache_capable)
                .then(|| NodeList { metadata: EmptyListMeta {}, items: objects.collect() }),
            node_names: node_cache_capable.then(|| names.collect()),
        }
    }
}

/// The response of the filter verb.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase", default)]
pub(super) struct ExtenderFilterResult {
    nodes: Option<PartialNodeList>,
    nodenames: Option<Vec<String>>,
    failednodes: Option<BTreeMap<String, String>>,
    failedandunresolvablenodes: Option<BTreeMap<String, String>>,
    error: Option<String>,
}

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
    /// Returns the filtered nodes, or the error in the response.
    pub(super) fn into_result(self, node_cache_capable: bool) -> Result<FilteredNodes, String> {
        if let Some(error) = self.error.filter(|error| !error.is_empty()) {
            return Err(error);
        }
        let from_list =
            |list: PartialNodeList| list.items.into_iter().flatten().map(|node| node.metadata.name).collect();
        let feasible = match self.nodenames.filter(|_| node_cache_capable) {
            Some(names) => names,
            None => self.nodes.map(from_list).unwrap_or_default(),
        };
        let unresolvable = self.failedandunresolvablenodes.unwrap_or_default();
        let mut failed = self.failednodes.unwrap_or_default();
        failed.retain(|name, _| !unresolvable.contains_key(name));
        Ok(FilteredNodes { feasible, failed, unresolvable })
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
    /// Each victim's UID, and its raw object for extenders that are not `nodeCacheCapable`.
    pub(crate) pods: Vec<(&'a str, Option<&'a RawValue>)>,
    /// The number of victims whose eviction violates a PDB.
    pub(crate) violations: usize,
}

/// The request body of the preempt verb.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ExtenderPreemptionArgs<'a> {
    pod: &'a RawValue,
    node_name_to_victims: Option<BTreeMap<&'a str, PodVictims<'a>>>,
    node_name_to_meta_victims: Option<BTreeMap<&'a str, MetaVictims<'a>>>,
}

#[derive(Debug, Serialize)]
struct PodVictims<'a> {
    #[serde(rename = "Pods")]
    pods: Vec<&'a RawValue>,
    #[serde(rename = "NumPDBViolations")]
    violations: usize,
}

#[derive(Debug, Serialize)]
struct MetaVictims<'a> {
    #[serde(rename = "Pods")]
    pods: Vec<MetaPod<'a>>,
    #[serde(rename = "NumPDBViolations")]
    violations: usize,
}

#[derive(Debug, Serialize)]
struct MetaPod<'a> {
    #[serde(rename = "UID")]
    uid: &'a str,
}

impl<'a> ExtenderPreemptionArgs<'a> {
    pub(super) fn new(
        pod: &'a RawValue,
        candidates: &[NodePreemptionVictims<'a>],
        node_cache_capable: bool,
    ) -> Self {
        let full = |candidate: &NodePreemptionVictims<'a>| PodVictims {
            pods: candidate.pods.iter().filter_map(|(_, object)| *object).collect(),
            violations: candidate.violations,
        };
        let meta = |candidate: &NodePreemptionVictims<'a>| MetaVictims {
            pods: candidate.pods.iter().map(|(uid, _)| MetaPod { uid }).collect(),
            violations: candidate.violations,
        };
        Self {
            pod,
            node_name_to_victims: (!node_cache_capable)
                .then(|| candidates.iter().map(|candidate| (candidate.node, full(candidate))).collect()),
            node_name_to_meta_victims: node_cache_capable
                .then(|| candidates.iter().map(|candidate| (candidate.node, meta(candidate))).collect()),
        }
    }
}

/// The response of the preempt verb: the victims' UIDs for each remaining node.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ExtenderPreemptionResult {
    pub(super) nodenametometavictims: Option<BTreeMap<String, Option<AcceptedVictims>>>,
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
        self.pods.into_iter().flatten().map(|pod| pod.uid).collect()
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
    pub(super) error: Option<String>,
}

/// Lowercases the top-level field names of a response, or of each object in an array.
pub(super) fn lowercase_keys(response: Value) -> Value {
    match response {
        Value::Object(fields) => fields
            .into_iter()
            .map(|(name, value)| (name.to_lowercase(), value))
            .collect::<serde_json::Map<_, _>>()
            .into(),
        Value::Array(items) => items.into_iter().map(lowercase_keys).collect(),
        other => other,
    }
}
