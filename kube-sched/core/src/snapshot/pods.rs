//! Adds, assumes, nominates and removes pods in the snapshot, and tracks their resource usage.

use std::sync::Arc;

use super::{AssignedPod, NodeId, NodeView, Snapshot, TallyRef};
use crate::pod::PodInfo;
use crate::resources::{Adjustment, adjust_extended};

/// Whether the API server has confirmed that a pod is on its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BindingState {
    /// The scheduler has chosen the node, and the binding has not been observed yet.
    Assumed,
    Confirmed,
}

/// The snapshot state that a preemption dry run updates when it removes or restores a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DryRunUpdateScope {
    /// Only the node is updated, which suffices for filters that read a single node.
    Node,
    /// The node and the cluster-wide pod counts per topology domain are updated.
    Cluster,
}

impl Snapshot {
    /// Applies a pod's state from the API server: adds it to the node it is bound to, or removes it if it is finished.
    ///
    /// A pod that is not bound changes nothing while it is assumed, and is forgotten otherwise.
    pub fn upsert_pod(&mut self, pod: Arc<PodInfo>) {
        if pod.is_finished() {
            self.remove_pod(&pod.key);
        } else if let Some(node) = pod.node_name.clone() {
            self.assign_pod(pod, node, BindingState::Confirmed);
        } else if !self.is_assumed(&pod.key) {
            self.remove_pod(&pod.key);
        }
    }

    /// Assumes a pod: adds it to a node before the API server has confirmed the binding.
    ///
    /// This reserves no PersistentVolume and no device, so the next pod can be given the same ones.
    /// [`Simulation::place`](crate::Simulation::place) reserves them.
    #[doc(alias = "AssumePod")]
    pub fn assume(&mut self, pod: &PodInfo, node: &Arc<str>) {
        self.assign_pod(Arc::new(pod.bound_to(node)), Arc::clone(node), BindingState::Assumed);
    }

    /// Forgets an assumed pod; does nothing once its binding is confirmed.
    #[doc(alias = "ForgetPod")]
    pub fn forget(&mut self, key: &str) {
        if self.is_assumed(key) {
            self.remove_pod(key);
        }
    }

    /// Removes a pod.
    pub fn remove_pod(&mut self, key: &str) {
        if let Some(assigned) = self.pods_by_key.remove(key) {
            self.assigned -= 1;
            if assigned.binding == BindingState::Assumed {
                self.assumed -= 1;
            }
            self.unassign_pod(&assigned);
        }
    }

    /// Returns the position of an assigned pod among the pods of its node.
    pub(crate) fn position_on_node(&self, key: &str) -> Option<usize> {
        let node = self.pods_by_key.get(key)?.node;
        self.view(node).pods().iter().position(|pod| *pod.key == *key)
    }

    /// Adds a pod that was removed, at its earlier [position](Self::position_on_node).
    pub(crate) fn restore_pod(&mut self, pod: Arc<PodInfo>, position: usize) {
        let key = Arc::clone(&pod.key);
        self.upsert_pod(pod);
        let Some(node) = self.pods_by_key.get(&key).map(|assigned| assigned.node) else { return };

        let pods = Arc::make_mut(self.pods.make_mut(node.index()));
        if position < pods.len() {
            pods[position..].rotate_right(1);
        }
    }

    /// Nominates `pod` to `node` after preemption, so that lower-priority pods do not take the freed resources.
    pub fn nominate(&mut self, pod: Arc<PodInfo>, node: Arc<str>) {
        self.withdraw_nomination(&pod.key);
        self.nominations += 1;
        self.nominated_nodes.insert(Arc::clone(&pod.key), Arc::clone(&node));
        self.mark_changed_by_name(&node);
        let mut pods = self.nominated.remove(&node).unwrap_or_default();
        Arc::make_mut(&mut pods).push(pod);
        self.nominated.insert(node, pods);
    }

    /// Removes the pod with this key from the node that it is nominated to.
    pub fn withdraw_nomination(&mut self, key: &str) {
        // Pods are rarely nominated, so return early to avoid copying shared snapshot data.
        if self.nominations == 0 || self.nominated_nodes.get(key).is_none() {
            return;
        }
        self.nominations -= 1;
        let Some(node) = self.nominated_nodes.remove(key) else { return };
        self.mark_changed_by_name(&node);
        let Some(mut pods) = self.nominated.remove(&node) else { return };
        Arc::make_mut(&mut pods).retain(|pod| *pod.key != *key);
        if !pods.is_empty() {
            self.nominated.insert(node, pods);
        }
    }

    /// Returns a copy of the snapshot in which the pods nominated to `node` with at least `pod`'s priority
    /// are assumed; `None` if there are none.
    pub(crate) fn with_nominated(&self, pod: &PodInfo, node: NodeView<'_>) -> Option<Self> {
        if self.nominations == 0 {
            return None;
        }
        let pods = self.nominated.get(node.name())?;
        let mut fork = None;
        let name = node.info()?.name.clone();
        for other in pods.iter() {
            if other.priority >= pod.priority && other.key != pod.key && self.pod(&other.key).is_none() {
                fork.get_or_insert_with(|| self.fork()).assume(other, &name);
            }
        }
        fork
    }

    /// Whether any pod is nominated to the node.
    pub(crate) fn has_nominated(&self, node: NodeId) -> bool {
        self.nominations > 0 && self.nominated.get(self.view(node).name()).is_some()
    }

    /// Whether this pod is nominated to the node, in which case results cached for equivalent pods do not apply.
    pub(crate) fn is_nominated(&self, pod: &PodInfo, node: NodeId) -> bool {
        self.nominations > 0
            && self.nominated_nodes.get(&pod.key).is_some_and(|name| **name == *self.view(node).name())
    }

    /// Invalidates the cached results of the named node, after its nominations have changed.
    fn mark_changed_by_name(&mut self, node: &str) {
        if let Some(id) = self.by_name.get(node).copied() {
            self.mark_changed(id);
        }
    }

    /// Temporarily removes a pod from a node for a dry run, keeping its assignment; [`resume`](Self::resume)
    /// restores it.
    pub(crate) fn suspend(&mut self, node: NodeId, pod: &Arc<PodInfo>, scope: DryRunUpdateScope) {
        self.adjust_pod(node, pod, scope, Adjustment::Remove);
    }

    /// Restores a pod that `suspend` removed.
    pub(crate) fn resume(&mut self, node: NodeId, pod: &Arc<PodInfo>, scope: DryRunUpdateScope) {
        self.adjust_pod(node, pod, scope, Adjustment::Add);
    }

    fn adjust_pod(
        &mut self,
        node: NodeId,
        pod: &Arc<PodInfo>,
        scope: DryRunUpdateScope,
        adjustment: Adjustment,
    ) {
        if scope == DryRunUpdateScope::Cluster {
            let assigned = self.pods_by_key.get(&pod.key);
            let tally_refs = assigned.map_or_else(Arc::default, |assigned| Arc::clone(&assigned.tally_refs));
            self.tally_pod(node, pod, &tally_refs, adjustment);
        }
        self.update_node_usage(node, pod, adjustment);
    }

    /// Adds a pod with its requests and host ports to a node, or removes it.
    fn update_node_usage(&mut self, node: NodeId, pod: &Arc<PodInfo>, adjustment: Adjustment) {
        self.update_requested(node, pod, adjustment);
        let pods = Arc::make_mut(self.pods.make_mut(node.index()));
        match adjustment {
            Adjustment::Add => pods.push(Arc::clone(pod)),
            Adjustment::Remove => pods.retain(|other| other.key != pod.key),
        }

        // Mutable access copies the ports that a fork shares, so it is taken only for a pod that has some.
        if pod.template.host_ports.is_empty() {
            return;
        }
        let ports = Arc::make_mut(self.ports.make_mut(node.index()));
        match adjustment {
            Adjustment::Add => {
                ports.extend(pod.template.host_ports.iter().cloned());
                ports.sort_unstable();
            }
            Adjustment::Remove => {
                for port in &pod.template.host_ports {
                    if let Ok(found) = ports.binary_search(port) {
                        ports.remove(found);
                    }
                }
            }
        }
    }

    fn assign_pod(&mut self, pod: Arc<PodInfo>, node_name: Arc<str>, binding: BindingState) {
        self.withdraw_nomination(&pod.key);
        if let Some(old) = self.pods_by_key.get(&pod.key)
            && old.node_name == node_name
            && is_counted_alike(&old.pod, &pod)
        {
            self.replace_pod(old.clone(), pod, binding);
            return;
        }

        self.remove_pod(&pod.key);
        let node = self.get_or_create_slot(&node_name);
        let tally_refs = self.acquire_tallies(&pod);
        self.mark_changed(node);
        self.tally_pod(node, &pod, &tally_refs, Adjustment::Add);
        self.update_node_usage(node, &pod, Adjustment::Add);
        self.label_index.add(node, &pod);

        self.assigned += 1;
        if binding == BindingState::Assumed {
            self.assumed += 1;
        }
        self.pods_by_key
            .insert(Arc::clone(&pod.key), AssignedPod { node, node_name, pod, binding, tally_refs });
    }

    /// Replaces a pod on its node, and leaves the per-domain counters and the label index as they are.
    fn replace_pod(&mut self, old: AssignedPod, pod: Arc<PodInfo>, binding: BindingState) {
        self.mark_changed(old.node);
        self.update_node_usage(old.node, &old.pod, Adjustment::Remove);
        self.update_node_usage(old.node, &pod, Adjustment::Add);

        if old.binding == BindingState::Assumed {
            self.assumed -= 1;
        }
        if binding == BindingState::Assumed {
            self.assumed += 1;
        }
        self.pods_by_key.insert(Arc::clone(&pod.key), AssignedPod { pod, binding, ..old });
    }

    /// Takes a reference to each per-domain counter that the pod's own terms or its default constraints need.
    fn acquire_tallies(&mut self, pod: &PodInfo) -> Arc<[TallyRef]> {
        // The counters of default constraints count pods by their labels, so their weight is zero.
        let defaults = self.default_tallies(pod);
        let own =
            pod.terms().into_iter().flat_map(|terms| &terms.tallies).map(|(key, weight)| (key, *weight));
        let mut keys = own.chain(defaults.iter().map(|key| (key, 0))).peekable();
        if keys.peek().is_none() {
            // Most pods have no affinity terms or spread constraints and need no per-domain counters, so they
            // share one empty slice.
            return Arc::default();
        }
        keys.map(|(key, weight)| TallyRef { id: self.acquire_tally(key), weight }).collect()
    }

    fn unassign_pod(&mut self, assigned: &AssignedPod) {
        let AssignedPod { node, node_name, pod, tally_refs, .. } = assigned;
        self.mark_changed(*node);
        self.tally_pod(*node, pod, tally_refs, Adjustment::Remove);
        self.update_node_usage(*node, pod, Adjustment::Remove);
        self.label_index.remove(*node, pod);
        for tally in tally_refs.iter() {
            self.release_tally(tally.id);
        }
        self.free_if_empty(*node, node_name);
    }

    fn update_requested(&mut self, node: NodeId, pod: &PodInfo, adjustment: Adjustment) {
        self.requested.make_mut(node.index()).adjust(&pod.requests.base, adjustment);
        self.nonzero.make_mut(node.index()).adjust(&pod.nonzero, adjustment);
        if !pod.requests.extended.is_empty() {
            let used = Arc::make_mut(self.extended_requested.make_mut(node.index()));
            adjust_extended(used, &pod.requests.extended, adjustment);
        }
    }
}

/// Whether two versions of a pod have the same terms and match the same queries, as after a status update.
fn is_counted_alike(old: &PodInfo, new: &PodInfo) -> bool {
    Arc::ptr_eq(&old.template, &new.template) && old.is_terminating() == new.is_terminating()
}
