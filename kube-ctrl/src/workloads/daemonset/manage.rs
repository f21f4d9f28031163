//! Decides which nodes lack a pod of a DaemonSet, and which of its pods are surplus.

use super::node::NodeEligibility;
use super::plan::{DaemonPodChanges, DaemonSetPlanner};
use super::pod::target_node;
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, EventToRecord, Key};
use std::sync::Arc;
use std::time::Duration;

impl DaemonSetPlanner<'_> {
    /// Plans a pod for each eligible node that has none, and the deletion of surplus pods.
    pub(super) fn manage(&self) -> DaemonPodChanges {
        let mut changes = DaemonPodChanges::default();
        for (&node, &eligibility) in &self.nodes {
            match (eligibility, self.pods.get(node)) {
                (NodeEligibility::ShouldRun, None) => changes.create.push(node.to_owned()),
                (_, None) => {}
                (NodeEligibility::Ineligible, Some(pods)) => {
                    changes.delete.extend(pods.iter().filter(|pod| !pods::is_terminating(pod)).cloned());
                }
                (_, Some(pods)) => self.manage_node(node, eligibility, pods, &mut changes),
            }
        }

        // Unbound pods that target a deleted node can never be scheduled. The pod garbage collector deletes bound ones.
        for (node, pods) in &self.pods {
            if !self.nodes.contains_key(node.as_str()) {
                let unbound =
                    pods.iter().filter(|pod| pods::node_name(pod).is_empty() && !pods::is_terminating(pod));
                changes.delete.extend(unbound.cloned());
            }
        }

        // A pod whose node affinity was mutated on creation targets no node. That many fewer pods are created, since
        // such pods would otherwise be created without bound.
        let without_node = self.count_pods_without_node();
        if without_node > 0 {
            tracing::debug!(
                set = %Key::of(self.view.set.as_ref()),
                pods = without_node,
                "daemon pods target no node, creating that many fewer"
            );
            changes.create.truncate(changes.create.len().saturating_sub(without_node));
        }
        changes
    }

    /// Plans the changes for a node that has pods and may keep one.
    fn manage_node(
        &self,
        node: &str,
        eligibility: NodeEligibility,
        pods: &[Arc<Pod>],
        changes: &mut DaemonPodChanges,
    ) {
        let mut running = Vec::new();
        for pod in pods.iter().filter(|pod| !pods::is_terminating(pod)) {
            if !pods::is_terminal(pod) {
                running.push(pod.clone());
            } else if let Some(remaining) = self.remaining_backoff(pod) {
                // Deleting the failed pod is what gets it replaced, so it stays until its backoff ends.
                let earliest = changes.requeue_after.get_or_insert(remaining);
                *earliest = remaining.min(*earliest);
            } else {
                changes.events.push(self.terminal_pod_event(pod, node));
                changes.delete.push(pod.clone());
            }
        }

        if !self.allows_surge() {
            changes.delete.extend(running.into_iter().skip(1));
        } else if running.is_empty() && eligibility == NodeEligibility::ShouldRun {
            // With a surge, the replacement need not wait until the previous pod is gone.
            changes.create.push(node.to_owned());
        } else if running.len() > 1 {
            changes.delete.extend(self.surplus_surge_pods(running));
        }
    }

    /// Returns the pods to delete from a node that runs several pods during a surge.
    fn surplus_surge_pods(&self, running: Vec<Arc<Pod>>) -> Vec<Arc<Pod>> {
        let (new, old): (Vec<_>, Vec<_>) = running.into_iter().partition(|pod| self.is_current(pod));

        // One old pod stays beside the new one for as long as it serves and the new one does not.
        let is_replaced = match (new.first(), old.first()) {
            (Some(new), Some(old)) => !pods::is_ready(old) || self.is_available(new),
            _ => false,
        };

        let mut surplus: Vec<_> = new.into_iter().skip(1).collect();
        if is_replaced {
            surplus.extend(old);
        } else {
            surplus.extend(old.into_iter().skip(1));
        }
        surplus
    }

    fn count_pods_without_node(&self) -> usize {
        let members = self.view.pods.members();
        members.iter().filter(|pod| pods::is_active(pod) && target_node(pod).is_none()).count()
    }

    /// Returns how long a failed pod has to stay, or `None` if it may be deleted.
    fn remaining_backoff(&self, pod: &Pod) -> Option<Duration> {
        let uid = pod.metadata.uid.as_deref()?;
        self.view.remaining_backoff.get(uid).copied().filter(|remaining| !remaining.is_zero())
    }

    fn terminal_pod_event(&self, pod: &Pod, node: &str) -> Action {
        let set = self.view.set.as_ref();
        let key = Key::of(pod);

        if pods::phase(pod) == "Failed" {
            let message = format!("Found failed daemon pod {key} on node {node}, will try to kill it");
            EventToRecord::warning(set, "FailedDaemonPod", message).into()
        } else {
            let message = format!("Found succeeded daemon pod {key} on node {node}, will try to delete it");
            EventToRecord::normal(set, "SucceededDaemonPod", message).into()
        }
    }
}
