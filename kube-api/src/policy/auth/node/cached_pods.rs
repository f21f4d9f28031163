//! Finds a node's references in the watch cache, while the graph is being built.

use kube_api_storage::cache::{CacheEntry, ObjectFilter, WatchCache};

use super::graph::{NodeGraph, NodeGraphVertex, decode_edges};

/// The scheduled pods in the watch cache.
///
/// Adding all pods of a large cluster to the graph takes many seconds. Requests that waited for it would hold all
/// seats of their priority level, and the nodes' other requests would be rejected.
#[derive(Debug)]
pub(super) struct CachedPods {
    pub(super) cache: WatchCache,
    /// The filter of the graph's watch, whose only requirement is on `spec.nodeName`.
    pub(super) scheduled: ObjectFilter,
}

impl CachedPods {
    /// Returns true only if a pod of `node` grants access to `object`. Indirect references are not found.
    pub(super) fn has_path(&self, node: &str, object: &NodeGraphVertex) -> bool {
        /// The limit with which the cache lists all matching objects.
        const NO_LIMIT: usize = 0;

        // A pod references only objects in its own namespace.
        let filter = self.filter_for(node, &object.namespace);
        self.cache.list(&filter, NO_LIMIT).entries.iter().any(|pod| grants(pod, node, object))
    }

    /// Narrows the filter of all scheduled pods to those of one node in one namespace.
    fn filter_for(&self, node: &str, namespace: &str) -> ObjectFilter {
        let mut filter = self.scheduled.clone();
        filter.prefix = [&filter.prefix[..], namespace.as_bytes(), b"/"].concat().into();

        // The only requirement, `spec.nodeName!=`, becomes `spec.nodeName=NODE`.
        for requirement in &mut filter.fields.requirements {
            requirement.equal = true;
            requirement.value = node.to_owned();
        }
        filter
    }
}

fn grants(pod: &CacheEntry, node: &str, object: &NodeGraphVertex) -> bool {
    // A substring search rules out most pods without decoding them.
    let stored = pod.object().stored;
    if !std::str::from_utf8(&stored).is_ok_and(|json| json.contains(&*object.name)) {
        return false;
    }

    // An undecodable pod grants nothing. The graph logs the error when it reaches that pod.
    let Ok(edges) = decode_edges("pods", &stored) else { return false };
    let mut graph = NodeGraph::default();
    graph.set(&pod.key, edges);
    graph.has_path(node, object)
}
