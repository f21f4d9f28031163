//! The rejections of a scheduling cycle, grouped by reason.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Decision;
use crate::framework::Reason;
use crate::snapshot::Snapshot;

/// One reason why a pod was rejected, and the nodes to which it applies.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// The reason.
    pub reason: Reason,
    /// The plugin that gave it; `ResourceQuota` or `Admission` for the reasons of those names.
    pub plugin: &'static str,
    /// The names of the nodes; empty if the pod itself was rejected, before any node was tried.
    pub nodes: Vec<Arc<str>>,
}

impl Decision {
    /// Groups the rejected nodes by reason, given the snapshot that the cycle ran on.
    ///
    /// A node has the reasons of the first plugin that rejected it. Nodes that a PreFilter plugin
    /// [ruled out](Self::narrowed_by) are absent.
    #[must_use]
    pub fn rejections(&self, snapshot: &Snapshot) -> Vec<Rejection> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();

        // A rejection of the pod itself came before any node was tried, so its groups have no nodes.
        if let Some((plugin, status)) = &self.refused_pod {
            for reason in status.reasons() {
                groups.insert((reason, *plugin), Vec::new());
            }
        }

        for refused in &self.refused {
            let Some(node) = snapshot.view(refused.node).info() else { continue };
            for reason in refused.status.reasons() {
                groups.entry((reason, refused.plugin)).or_default().push(Arc::clone(&node.name));
            }
        }

        groups
            .into_iter()
            .map(|((reason, plugin), nodes)| Rejection { reason: reason.clone(), plugin, nodes })
            .collect()
    }
}
