//! Rolling updates of DaemonSets.

use super::node::NodeEligibility;
use super::plan::{DaemonPodChanges, DaemonSetPlanner};
use crate::objects::pods::{self, Pod};
use crate::workloads::int_or_percent::scaled_value;
use k8s_openapi::api::apps::v1::RollingUpdateDaemonSet;
use std::sync::Arc;

/// A node's up-to-date pod and its old pod, each of which may be absent.
struct OldAndNewDaemonPods<'a> {
    node: &'a str,
    new: Option<&'a Arc<Pod>>,
    old: Option<&'a Arc<Pod>>,
}

impl DaemonSetPlanner<'_> {
    fn rolling_update_spec(&self) -> Option<&RollingUpdateDaemonSet> {
        let strategy = self.spec.update_strategy.as_ref()?;
        strategy.rolling_update.as_ref().filter(|_| strategy.type_.as_deref() != Some("OnDelete"))
    }

    /// Resolves `maxSurge`: how many nodes may temporarily run both an old and a new pod.
    pub(super) fn max_surge(&self, nodes: usize) -> usize {
        let surge = self.rolling_update_spec().and_then(|rolling| rolling.max_surge.as_ref());
        surge.map_or(0, |surge| to_count(scaled_value(surge, i32::try_from(nodes).unwrap_or(i32::MAX), true)))
    }

    fn max_unavailable(&self, nodes: usize) -> usize {
        let configured = self.rolling_update_spec().and_then(|rolling| rolling.max_unavailable.as_ref());
        let limit = configured
            .map_or(1, |limit| to_count(scaled_value(limit, i32::try_from(nodes).unwrap_or(i32::MAX), true)));
        // If `maxSurge` and `maxUnavailable` were both zero, the rollout could never progress.
        if limit == 0 && self.max_surge(nodes) == 0 { 1 } else { limit }
    }

    /// Plans the next step of a rolling update.
    pub(super) fn rolling_update(&self) -> DaemonPodChanges {
        let strategy = self.spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
        if strategy == Some("OnDelete") {
            return DaemonPodChanges::default();
        }
        let desired =
            self.nodes.values().filter(|eligibility| **eligibility == NodeEligibility::ShouldRun).count();
        match self.max_surge(desired) {
            0 => self.roll_without_surge(desired),
            surge => self.roll_with_surge(desired, surge),
        }
    }

    /// Returns the new and old pod of each node that has pods, and the number of nodes left out because they
    /// have several new or several old pods.
    fn pods_per_node(&self) -> (Vec<OldAndNewDaemonPods<'_>>, usize) {
        let mut pairs = Vec::new();
        let mut ambiguous = 0;
        for (node, pods) in &self.pods {
            let active = pods.iter().filter(|pod| !pods::is_terminating(pod));
            let (new, old): (Vec<_>, Vec<_>) = active.partition(|pod| self.is_current(pod));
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
        (pairs, ambiguous)
    }

    /// Plans a rolling update without `maxSurge`: deletes old pods within `maxUnavailable`. A later reconcile
    /// creates their replacements.
    fn roll_without_surge(&self, desired: usize) -> DaemonPodChanges {
        let (pairs, ambiguous) = self.pods_per_node();
        let empty = self.nodes.iter().filter(|(node, eligibility)| {
            **eligibility == NodeEligibility::ShouldRun && !self.pods.contains_key(**node)
        });
        let mut unavailable = ambiguous + empty.count();
        let mut to_delete = Vec::new();
        let mut available_old = Vec::new();
        for pair in pairs {
            match (pair.new, pair.old) {
                (Some(new), None) if self.is_available(new) => {}
                (None, Some(old)) if self.is_available(old) => available_old.push(old.clone()),
                (None, Some(old)) => {
                    to_delete.push(old.clone());
                    unavailable += 1;
                }
                _ => unavailable += 1,
            }
        }
        let budget = self.max_unavailable(desired).saturating_sub(unavailable);
        to_delete.extend(available_old.into_iter().take(budget));
        DaemonPodChanges { delete: to_delete, ..DaemonPodChanges::default() }
    }

    /// Plans a rolling update with `maxSurge`: creates new pods next to the old pods, and deletes each old
    /// pod once its replacement is available.
    fn roll_with_surge(&self, desired: usize, surge: usize) -> DaemonPodChanges {
        let (pairs, ambiguous) = self.pods_per_node();
        let mut surging = ambiguous;
        let mut available = 0;
        let mut changes = DaemonPodChanges::default();
        let mut retired = Vec::new();
        let mut next = Vec::new();
        for OldAndNewDaemonPods { node, new, old } in pairs {
            available += usize::from(old.or(new).is_some_and(|pod| self.is_available(pod)));
            let should_run = self.nodes.get(node) == Some(&NodeEligibility::ShouldRun);
            match (new, old) {
                (_, None) => {}
                (None, Some(old)) => match (self.is_available(old), should_run) {
                    (false, false) => changes.delete.push(old.clone()),
                    (false, true) => changes.create.push(node.to_owned()),
                    (true, false) => retired.push(old.clone()),
                    (true, true) => next.push(node.to_owned()),
                },
                (Some(new), Some(old)) if self.is_available(new) => changes.delete.push(old.clone()),
                _ => surging += 1,
            }
        }
        changes.delete.extend(retired.into_iter().take(available.saturating_sub(desired)));
        changes.create.extend(next.into_iter().take(surge.saturating_sub(surging)));
        changes
    }

    /// Returns the pods to delete from a node that runs several pods during a surge.
    pub(super) fn surplus_surge_pods(&self, running: Vec<Arc<Pod>>) -> Vec<Arc<Pod>> {
        let (new, old): (Vec<_>, Vec<_>) = running.into_iter().partition(|pod| self.is_current(pod));
        let replaced = match (new.first(), old.first()) {
            (Some(new), Some(old)) => !pods::is_ready(old) || self.is_available(new),
            _ => false,
        };
        let kept = usize::from(!replaced);
        new.into_iter().skip(1).chain(old.into_iter().skip(kept)).collect()
    }
}

fn to_count(count: i32) -> usize {
    usize::try_from(count).unwrap_or(0)
}
