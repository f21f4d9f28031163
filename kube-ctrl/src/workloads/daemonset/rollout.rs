//! Rolling updates of DaemonSets.
//!
//! Without `maxSurge`, a node's old pod is deleted before its new pod is created. With it, the new pod starts beside
//! the old one, which is deleted once the new one is available.

use super::node::NodeEligibility;
use super::plan::{DaemonPodChanges, DaemonSetPlanner};
use crate::objects::pods::{self, Pod};
use crate::workloads::fields::saturating_i32;
use crate::workloads::int_or_percent::{Rounding, scaled_value};
use k8s_openapi::api::apps::v1::RollingUpdateDaemonSet;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::sync::Arc;

/// A node's up-to-date pod and its old pod, each of which may be absent.
struct OldAndNewDaemonPods<'a> {
    node: &'a str,
    new: Option<&'a Arc<Pod>>,
    old: Option<&'a Arc<Pod>>,
}

struct PodsPerNode<'a> {
    pairs: Vec<OldAndNewDaemonPods<'a>>,
    /// The number of nodes left out of `pairs` because they have several new or several old pods.
    ambiguous: usize,
}

impl DaemonSetPlanner<'_> {
    /// Plans the next step of a rolling update.
    pub(super) fn rolling_update(&self) -> DaemonPodChanges {
        if self.is_on_delete() {
            return DaemonPodChanges::default();
        }

        let desired =
            self.nodes.values().filter(|eligibility| **eligibility == NodeEligibility::ShouldRun).count();
        match self.max_surge(desired) {
            0 => self.roll_without_surge(desired),
            max_surge => self.roll_with_surge(desired, max_surge),
        }
    }

    /// Whether a node may run an old and a new pod at the same time.
    pub(super) fn allows_surge(&self) -> bool {
        // Percentages are rounded up, so the answer is the same for any positive number of nodes.
        self.max_surge(1) > 0
    }

    fn is_on_delete(&self) -> bool {
        self.spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete")
    }

    fn rolling_update_spec(&self) -> Option<&RollingUpdateDaemonSet> {
        if self.is_on_delete() {
            return None;
        }
        self.spec.update_strategy.as_ref()?.rolling_update.as_ref()
    }

    /// Resolves `maxSurge`: how many nodes may temporarily run both an old and a new pod.
    fn max_surge(&self, nodes: usize) -> usize {
        let configured = self.rolling_update_spec().and_then(|rolling| rolling.max_surge.as_ref());
        configured.map_or(0, |value| node_count(value, nodes))
    }

    /// Resolves `maxUnavailable`: how many nodes may temporarily lack an available pod.
    fn max_unavailable(&self, nodes: usize) -> usize {
        let configured = self.rolling_update_spec().and_then(|rolling| rolling.max_unavailable.as_ref());
        let limit = configured.map_or(1, |value| node_count(value, nodes));

        // If `maxSurge` and `maxUnavailable` were both zero, the rollout could never progress.
        if limit == 0 && self.max_surge(nodes) == 0 { 1 } else { limit }
    }

    /// Returns the new and old pod of each node that has pods.
    fn pods_per_node(&self) -> PodsPerNode<'_> {
        let mut pairs = Vec::new();
        let mut ambiguous = 0;

        for (node, pods) in &self.pods {
            let remaining = pods.iter().filter(|pod| !pods::is_terminating(pod));
            let (new, old): (Vec<_>, Vec<_>) = remaining.partition(|pod| self.is_current(pod));
            if new.len() > 1 || old.len() > 1 {
                ambiguous += 1;
            } else {
                pairs.push(OldAndNewDaemonPods {
                    node,
                    new: new.first().copied(),
                    old: old.first().copied(),
                });
            }
        }
        PodsPerNode { pairs, ambiguous }
    }

    /// Deletes old pods within `maxUnavailable`. A later reconcile creates their replacements.
    fn roll_without_surge(&self, desired: usize) -> DaemonPodChanges {
        let PodsPerNode { pairs, ambiguous } = self.pods_per_node();
        let without_pod = self
            .nodes
            .iter()
            .filter(|&(&node, &eligibility)| {
                eligibility == NodeEligibility::ShouldRun && !self.pods.contains_key(node)
            })
            .count();

        let mut changes = DaemonPodChanges::default();
        let mut unavailable = ambiguous + without_pod;
        let mut available_old = Vec::new();
        for pair in pairs {
            match (pair.new, pair.old) {
                (Some(new), None) if self.is_available(new) => {}
                (Some(_), None) => unavailable += 1,
                (None, Some(old)) if self.is_available(old) => available_old.push(old.clone()),
                // Replacing an unavailable pod costs no availability, so it needs no budget.
                (None, Some(old)) => {
                    changes.delete.push(old.clone());
                    unavailable += 1;
                }
                // `manage` brings such a node back to one pod. Until then, it counts against the budget.
                (None, None) | (Some(_), Some(_)) => unavailable += 1,
            }
        }

        let budget = self.max_unavailable(desired).saturating_sub(unavailable);
        changes.delete.extend(available_old.into_iter().take(budget));
        changes
    }

    /// Creates new pods next to the old pods within `maxSurge`, and deletes each old pod once its replacement is
    /// available.
    fn roll_with_surge(&self, desired: usize, max_surge: usize) -> DaemonPodChanges {
        let PodsPerNode { pairs, ambiguous } = self.pods_per_node();
        let mut changes = DaemonPodChanges::default();
        let mut surging = ambiguous;
        let mut available: usize = 0;
        let mut nodes_to_surge = Vec::new();
        let mut pods_without_replacement = Vec::new();

        for OldAndNewDaemonPods { node, new, old } in pairs {
            if old.or(new).is_some_and(|pod| self.is_available(pod)) {
                available += 1;
            }

            let Some(old) = old else { continue };
            let should_run = self.nodes.get(node) == Some(&NodeEligibility::ShouldRun);
            match new {
                Some(new) if self.is_available(new) => changes.delete.push(old.clone()),
                Some(_) => surging += 1,
                None if self.is_available(old) => {
                    if should_run {
                        nodes_to_surge.push(node.to_owned());
                    } else {
                        pods_without_replacement.push(old.clone());
                    }
                }
                // An unavailable pod is replaced or deleted at once, regardless of the limits.
                None if should_run => changes.create.push(node.to_owned()),
                None => changes.delete.push(old.clone()),
            }
        }

        // An old pod on a node that gets no new one is deleted only while more pods are available than desired.
        changes.delete.extend(pods_without_replacement.into_iter().take(available.saturating_sub(desired)));
        changes.create.extend(nodes_to_surge.into_iter().take(max_surge.saturating_sub(surging)));
        changes
    }
}

/// Resolves a number or percentage of nodes.
fn node_count(value: &IntOrString, nodes: usize) -> usize {
    let count = scaled_value(value, saturating_i32(nodes), Rounding::Up);
    usize::try_from(count).unwrap_or(0)
}
