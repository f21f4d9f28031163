//! The result of placing one pod.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::framework::Reason;
use crate::schedule::Rejection;
use crate::{Decision, Outcome, PodInfo, Snapshot};

/// The result of placing one pod.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Placement {
    /// The pod, as it was scheduled.
    pub pod: Arc<PodInfo>,
    /// The pod's node; `None` if it stays Pending.
    pub node: Option<Arc<str>>,
    /// The pods that were preempted for it.
    pub victims: Vec<Arc<PodInfo>>,
    /// Why the pod stays Pending, as in its `PodScheduled` condition; empty if it has a node.
    pub message: String,
    /// The number of nodes that rejected the pod, for the text of each reason; empty if it has a node.
    pub reasons: BTreeMap<String, usize>,
    /// The typed reasons, each with its plugin and [nodes](Decision::rejections); empty if the pod has a node.
    pub rejections: Arc<[Rejection]>,
    /// The plugin that failed, if that is why the pod has no node. The cluster may have room for it.
    pub failed_plugin: Option<&'static str>,
}

impl Placement {
    /// The reasons why the node with this name did not take the pod, including those that apply to all nodes.
    #[must_use]
    pub fn reasons_on(&self, node: &str) -> Vec<Reason> {
        let applying = self.rejections.iter().filter(|rejection| {
            rejection.nodes.is_empty() || rejection.nodes.iter().any(|name| **name == *node)
        });
        applying.map(|rejection| rejection.reason.clone()).collect()
    }

    pub(super) fn new(pod: Arc<PodInfo>) -> Self {
        Self {
            pod,
            node: None,
            victims: Vec::new(),
            message: String::new(),
            reasons: BTreeMap::new(),
            rejections: Arc::default(),
            failed_plugin: None,
        }
    }

    /// The result for a pod that is refused outside the scheduling cycle.
    pub(super) fn refused(pod: PodInfo, message: String) -> Self {
        Self { message, ..Self::new(Arc::new(pod)) }
    }

    /// The result for a pod that admission refuses.
    pub(super) fn not_admitted(pod: PodInfo, reason: Reason) -> Self {
        let plugin = if matches!(reason, Reason::ResourceQuota(_)) { "ResourceQuota" } else { "Admission" };
        let mut placement = Self::refused(pod, reason.to_string());
        placement.rejections = Arc::from([Rejection { reason, plugin, nodes: Vec::new() }]);
        placement
    }

    /// Replaces the pod's earlier result, and marks the results of its victims as preempted.
    pub(super) fn merge_into(mut self, results: &mut BTreeMap<Arc<str>, Self>) {
        for victim in &self.victims {
            if let Some(earlier) = results.get_mut(&victim.key) {
                earlier.node = None;
                earlier.message = format!("preempted by {}", self.pod.key);
            }
        }

        if let Some(earlier) = results.remove(&self.pod.key) {
            self.victims.extend(earlier.victims);
        }
        results.insert(Arc::clone(&self.pod.key), self);
    }

    pub(super) fn record_failure(&mut self, decision: &Decision, snapshot: &Snapshot) {
        self.message = decision.message();
        self.rejections = decision.rejections(snapshot).into();
        for rejection in self.rejections.iter().filter(|rejection| !rejection.nodes.is_empty()) {
            *self.reasons.entry(rejection.reason.to_string()).or_default() += rejection.nodes.len();
        }

        if let Outcome::Failed { plugin, .. } = decision.outcome {
            self.failed_plugin = Some(plugin);
        }
    }

    /// Shares the rejections of the previous pod if they are equal. Thousands of pending replicas would otherwise
    /// each hold the names of thousands of nodes.
    pub(super) fn share_rejections(&mut self, previous: &mut Arc<[Rejection]>) {
        if self.rejections == *previous {
            self.rejections = Arc::clone(previous);
        } else {
            *previous = Arc::clone(&self.rejections);
        }
    }
}
