//! Drains nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PodSpec, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::control_plane::SimulationExt;
use super::place::Moves;
use super::transaction::Undo;
use super::workloads::{controller, is_static, is_tied_to_node};
use super::{Placement, Simulation};
use crate::plugins::volumes::{claims, volumes_of};
use crate::selector::tolerated;
use crate::{Error, NodeInfo, PodInfo};

/// The losses that a drain may cause, named as the flags of `kubectl drain`. Default: none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DrainOptions {
    /// Allows evicting pods that have no controller, or whose DaemonSet is gone, and so are not replaced.
    pub force: bool,
    /// Allows evicting pods that have an `emptyDir` volume.
    pub delete_emptydir_data: bool,
}

impl DrainOptions {
    /// Returns the options without which `kubectl drain` refuses to evict a pod, even one that is terminating. The
    /// caller leaves out what a drain skips: finished pods, static pods, and those of DaemonSets.
    #[must_use]
    pub fn required_by(metadata: &ObjectMeta, spec: Option<&PodSpec>) -> Self {
        let owners = metadata.owner_references.as_deref().unwrap_or_default();
        let volumes = spec.and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
        Self {
            force: !owners.iter().any(|owner| owner.controller == Some(true)),
            delete_emptydir_data: volumes.iter().any(|volume| volume.empty_dir.is_some()),
        }
    }
}

/// The result of draining nodes. Pods and budgets are named as `namespace/name`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Drain {
    /// The replacements of the evicted pods and of their preemption victims, sorted by key.
    pub placements: Vec<Placement>,
    /// The evicted or preempted pods that no controller replaces.
    pub lost: Vec<Arc<str>>,
    /// Why each lost pod that has a controller is not replaced.
    pub lost_reasons: BTreeMap<Arc<str>, String>,
    /// The PodDisruptionBudgets that keep the drain from finishing. The other fields assume that it is forced.
    pub blocking_budgets: Vec<String>,
    /// The evicted or preempted pods that leave a `hostPath` volume behind.
    pub host_paths: Vec<Arc<str>>,
    /// The evicted or preempted pods that lose the contents of an `emptyDir` volume.
    pub empty_dirs: Vec<Arc<str>>,
    /// The static pods of the nodes. They are not evicted, and nothing replaces them if their node goes.
    pub static_pods: Vec<Arc<str>>,
    /// The pods for which the drain is refused without [`DrainOptions::force`]. The other fields assume that it goes on.
    pub needs_force: Vec<Arc<str>>,
    /// The pods for which the drain is refused without [`DrainOptions::delete_emptydir_data`].
    pub needs_delete_emptydir_data: Vec<Arc<str>>,
    /// The pods whose loss [`DrainOptions::force`] allows, sorted.
    forced: Vec<Arc<str>>,
}

impl Drain {
    /// The pods that find no node.
    pub fn pending(&self) -> impl Iterator<Item = &Placement> {
        self.placements.iter().filter(|placement| placement.node.is_none())
    }

    /// Whether `kubectl drain --ignore-daemonsets` would refuse to start, with the flags of the [`DrainOptions`].
    #[must_use]
    pub fn is_refused(&self) -> bool {
        !self.needs_force.is_empty() || !self.needs_delete_emptydir_data.is_empty()
    }

    /// Whether the drain starts and finishes, and every pod runs again unless the [`DrainOptions`] allow its loss.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        !self.is_refused()
            && self.first_unexpected_loss().is_none()
            && self.blocking_budgets.is_empty()
            && self.pending().next().is_none()
    }

    pub(super) fn first_unexpected_loss(&self) -> Option<&Arc<str>> {
        self.lost.iter().find(|pod| self.forced.binary_search(pod).is_err())
    }
}

impl Simulation {
    /// Cordons nodes, evicts all but their DaemonSet and static pods, and places the replacements elsewhere. An
    /// eviction that a budget refuses is tried again after the replacements so far have been placed.
    ///
    /// The nodes take no more pods, whatever these tolerate. As in a cluster, they count as topology spread domains
    /// until they are [removed](Self::remove_node).
    ///
    /// # Errors
    /// [`Error::UnknownNode`] if a node does not exist; nothing is changed then.
    pub fn drain(&mut self, nodes: &[&str]) -> Result<Drain, Error> {
        let pods = nodes.iter().filter_map(|name| self.snapshot().node(name)).flat_map(|node| node.pods());
        let static_pods = sorted_keys(pods.clone().filter(|pod| is_static(pod)));
        let orphans: Vec<_> = pods.filter(|pod| self.is_orphaned(pod)).cloned().collect();

        // All nodes are looked up before the first is cordoned, so that an unknown one changes nothing.
        let nodes = nodes.iter().map(|name| self.node_info(name)).collect::<Result<Vec<_>, _>>()?;
        let mut evicted = Vec::new();
        for node in nodes {
            evicted.extend(self.cordon(node));
        }
        let unready: Vec<_> =
            evicted.iter().filter(|pod| !self.is_ready(pod) && !pod.is_terminating()).collect();

        let mut moves = Moves::default();
        let pending_before = self.pending_keys();
        if self.has_random_order {
            self.wake_pending(&mut moves, |_| true);
        }
        let blocking_budgets = self.evict_all(evicted.clone(), &mut moves);
        self.retry_pending(&evicted, &mut moves);

        // A pod that was pending before and still is has nothing to do with the drain.
        let mut placements = self.finish(&mut moves);
        placements.retain(|Placement { node, pod, .. }| {
            node.is_some() || !pending_before.contains(&pod.key) || moves.deleted.contains_key(&pod.key)
        });
        self.check_replacements(&placements, &unready);
        let mut drain = Drain { placements, blocking_budgets, static_pods, ..self.losses(&moves) };

        // As in kubectl, terminating pods count too, and the victims of preemption do not.
        self.check_drain_options(&mut drain, evicted.iter().chain(&orphans));
        Ok(drain)
    }

    /// Records for which of the `affected` pods `kubectl drain` needs a flag, and whose loss `--force` allows.
    fn check_drain_options<'a>(
        &self,
        drain: &mut Drain,
        affected: impl Iterator<Item = &'a Arc<PodInfo>> + Clone,
    ) {
        let without_controller =
            sorted_keys(affected.clone().filter(|pod| required_options(pod).force || self.is_orphaned(pod)));
        if self.drain_options.force {
            drain.forced = without_controller;
        } else {
            drain.needs_force = without_controller;
        }

        if !self.drain_options.delete_emptydir_data {
            drain.needs_delete_emptydir_data = sorted_keys(affected.filter(|pod| has_empty_dir(pod)));
        }
    }

    /// Warns of the replacements that may not behave as assumed, given the evicted pods that were `unready`.
    fn check_replacements(&mut self, placements: &[Placement], unready: &[&Arc<PodInfo>]) {
        let cordon = cordon_taint();
        for pod in placements.iter().map(|placement| &placement.pod) {
            if tolerated(pod.tolerations(), &cordon) && !is_tied_to_node(pod) {
                self.warn("pods that tolerate a cordon may return to a drained node", &pod.key);
            }
        }

        for pod in unready {
            let Some(set) = controller(pod).filter(|owner| owner.kind == "StatefulSet") else { continue };
            let has_replaced_sibling = placements.iter().any(|Placement { pod: other, .. }| {
                other.key != pod.key
                    && other.namespace() == pod.namespace()
                    && controller(other).is_some_and(|owner| owner.name == set.name)
            });
            if has_replaced_sibling {
                self.warn(
                    "replacements of unready pods are assumed to become ready, so their StatefulSets proceed",
                    &pod.key,
                );
            }
        }
    }

    /// Returns the fields of a drain that are about its deleted pods.
    fn losses(&self, moves: &Moves) -> Drain {
        let pending = self.pending_keys();
        let deleted = moves.deleted.values().filter(|pod| !pod.is_terminating());

        // A replacement has the key of the pod that it replaces.
        let lost: Vec<_> = deleted
            .clone()
            .filter(|pod| !pending.contains(&pod.key) && self.snapshot().pod(&pod.key).is_none())
            .collect();
        let mut lost_reasons = BTreeMap::new();
        if let Some(control_plane) = &self.control_plane {
            for pod in &lost {
                if let Some(reason) = control_plane.explain_loss(pod) {
                    lost_reasons.insert(Arc::clone(&pod.key), reason);
                }
            }
        }

        let leaving_host_paths =
            deleted.clone().filter(|pod| self.has_host_path(pod) && self.has_left_node(pod));
        Drain {
            lost: sorted_keys(lost),
            lost_reasons,
            host_paths: sorted_keys(leaving_host_paths),
            empty_dirs: sorted_keys(deleted.filter(|pod| has_empty_dir(pod))),
            ..Drain::default()
        }
    }

    /// Tries the pods that were pending before again, if the drain can have made room for them. Trying all of them in
    /// each drain would dominate a consolidation.
    fn retry_pending(&mut self, evicted: &[Arc<PodInfo>], moves: &mut Moves) {
        // The drained nodes take no pods. So a pod can only gain from a deletion beyond the evictions, or from a change
        // in the pods that its affinity terms and spread constraints count.
        let has_freed_other_nodes = moves.deleted.len() > evicted.len();
        let has_woken = self.wake_pending(moves, |pod| {
            has_freed_other_nodes
                || (pod.terms().is_some() && evicted.iter().any(|gone| gone.namespace() == pod.namespace()))
        });
        if has_woken {
            self.settle(moves);
        }
    }

    /// Queues pending pods, and returns whether there were any. Without a control plane, the caller places them.
    fn wake_pending(&mut self, moves: &mut Moves, is_wanted: impl Fn(&PodInfo) -> bool) -> bool {
        if self.control_plane.is_none() || !self.pending.iter().any(|pod| is_wanted(pod)) {
            return false;
        }
        moves.queue.extend(Arc::make_mut(&mut self.pending).extract_if(.., |pod| is_wanted(pod)));
        true
    }

    /// Returns the result of a [drain](Self::drain), and undoes it. For many trials, this is cheaper than a fork each.
    ///
    /// # Errors
    /// [`Error::UnknownNode`] if a node does not exist, and [`Error::UnforkablePlugin`].
    pub fn try_drain(&mut self, nodes: &[&str]) -> Result<Drain, Error> {
        self.check_forkable()?;
        self.transaction(|simulation| simulation.drain(nodes), |_| false)
    }

    /// Cordons a node, and returns the pods to evict.
    fn cordon(&mut self, node: Arc<NodeInfo>) -> Vec<Arc<PodInfo>> {
        // A pod limit of zero also keeps out the pods that tolerate the cordon. `add_node_like` needs the real limit,
        // which a second drain must not overwrite.
        if node.allocatable.base.pods > 0 {
            self.pod_limits.insert(Arc::clone(&node.name), node.allocatable.base.pods);
        }

        let pods = self.pods_on(&node.name);
        let mut cordoned = NodeInfo::clone(&node);
        cordoned.unschedulable = true;
        cordoned.allocatable.base.pods = 0;
        cordoned.taints.push(cordon_taint());
        self.snapshot_mut().upsert_node(Arc::new(cordoned));
        self.record(Undo::RestoreNode(node));

        // The pod that was placed last is evicted first.
        pods.into_iter().rev().filter(|pod| !is_tied_to_node(pod)).collect()
    }

    fn is_orphaned(&self, pod: &PodInfo) -> bool {
        self.catalog.orphaned_daemon_pods.contains(&pod.key)
    }

    fn has_left_node(&self, pod: &PodInfo) -> bool {
        !is_tied_to_node(pod)
            && self.snapshot().pod(&pod.key).is_none_or(|new| new.node_name != pod.node_name)
    }

    fn has_host_path(&self, pod: &PodInfo) -> bool {
        let storage = self.snapshot().storage();
        let mut persistent = claims(self.snapshot(), pod)
            .filter_map(|claim| storage.volume(claim.volume.as_deref()?)?.object.spec.as_ref());
        volumes_of(pod).iter().any(|volume| volume.host_path.is_some())
            || persistent.any(|spec| spec.host_path.is_some())
    }
}

fn required_options(pod: &PodInfo) -> DrainOptions {
    DrainOptions::required_by(&pod.template.metadata, pod.spec())
}

fn has_empty_dir(pod: &PodInfo) -> bool {
    required_options(pod).delete_emptydir_data
}

fn cordon_taint() -> Taint {
    Taint {
        key: "node.kubernetes.io/unschedulable".to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    }
}

fn sorted_keys<'a>(pods: impl IntoIterator<Item = &'a Arc<PodInfo>>) -> Vec<Arc<str>> {
    let keys: BTreeSet<_> = pods.into_iter().map(|pod| &pod.key).collect();
    keys.into_iter().cloned().collect()
}
