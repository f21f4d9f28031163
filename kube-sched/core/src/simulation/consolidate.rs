//! Finds nodes that a cluster can do without.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Drain, Simulation};
use crate::snapshot::NodeView;
use crate::terms::HOSTNAME;
use crate::{Error, NodeInfo};

const CONTROL_PLANE_LABELS: [&str; 3] = [
    "node-role.kubernetes.io/control-plane",
    "node-role.kubernetes.io/etcd",
    "node-role.kubernetes.io/master",
];

/// The result of [`Simulation::consolidate`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Consolidation {
    /// The nodes that can all go, in the order of their drains. A pod may move more than once.
    pub removed: Vec<(Arc<str>, Drain)>,
    /// The other nodes, each with a reason why it stays.
    pub kept: BTreeMap<Arc<str>, String>,
}

impl Simulation {
    /// Tries each node once, least utilized first, and removes it if its [drain](Self::drain) is complete without
    /// preemption. Control plane nodes stay, and so do nodes with a claimed local PV or with a pod's `hostPath`.
    /// [Static pods](Drain::static_pods) keep no node, since many clusters run one on each.
    ///
    /// The search is greedy: another order may free more nodes.
    pub fn consolidate(&mut self) -> Consolidation {
        let mut nodes: Vec<_> = self.snapshot().nodes().collect();
        nodes.sort_by_key(|node| (utilization(*node), node.name()));
        let nodes: Vec<_> = nodes.iter().filter_map(|node| node.info().cloned()).collect();

        let mut result = Consolidation::default();
        for node in nodes {
            let name = Arc::clone(&node.name);
            match self.remove_if_spare(&node) {
                Ok(drain) => result.removed.push((name, drain)),
                Err(reason) => {
                    result.kept.insert(name, reason.to_string());
                }
            }
        }
        result
    }

    /// Drains and removes a node, or returns why it stays.
    fn remove_if_spare(&mut self, node: &NodeInfo) -> Result<Drain, KeepReason> {
        if CONTROL_PLANE_LABELS.iter().any(|label| node.labels.contains_key(*label)) {
            return Err(KeepReason::ControlPlane);
        }

        // A PV names its host by the hostname label, or by a CSI driver's own label for the node's name.
        let host = node.labels.get(HOSTNAME).map_or(&*node.name, String::as_str);
        let volumes = &self.catalog.local_volumes;
        if let Some(volume) = volumes.get(host).or_else(|| volumes.get(&*node.name)) {
            return Err(KeepReason::LocalVolume(volume.clone()));
        }

        self.check_forkable()?;
        let drain =
            self.transaction(|simulation| simulation.drain_without_loss(&node.name), Result::is_ok)?;
        self.remove_node(&node.name)?;
        Ok(drain)
    }

    fn drain_without_loss(&mut self, node: &str) -> Result<Drain, KeepReason> {
        let drain = self.drain(&[node])?;
        match obstacle(&drain) {
            Some(reason) => Err(reason),
            None => Ok(drain),
        }
    }
}

/// The reason why a node stays, with the text that [`Consolidation::kept`] gives.
#[derive(Debug, thiserror::Error)]
enum KeepReason {
    #[error("it is a control plane node")]
    ControlPlane,
    #[error("it holds the PersistentVolume {0}")]
    LocalVolume(String),
    #[error("{0} would be preempted")]
    Preemption(Arc<str>),
    #[error("{pod} would stay Pending: {message}")]
    Pending { pod: Arc<str>, message: String },
    #[error("{pod} would not be replaced: {reason}")]
    NotReplaced { pod: Arc<str>, reason: String },
    #[error("{0} has no controller to replace it")]
    NoController(Arc<str>),
    #[error("{0} would lose its emptyDir data")]
    EmptyDir(Arc<str>),
    #[error("the PodDisruptionBudget {0} blocks its drain")]
    Budget(String),
    #[error("{0} uses a hostPath volume")]
    HostPath(Arc<str>),
    #[error(transparent)]
    Simulation(#[from] Error),
}

/// Returns the first effect of a drain that consolidation does not accept.
fn obstacle(drain: &Drain) -> Option<KeepReason> {
    if let Some(victim) = drain.placements.iter().find_map(|placement| placement.victims.first()) {
        return Some(KeepReason::Preemption(Arc::clone(&victim.key)));
    }
    if let Some(placement) = drain.pending().next() {
        let pod = Arc::clone(&placement.pod.key);
        return Some(KeepReason::Pending { pod, message: placement.message.clone() });
    }
    if let Some(pod) = drain.first_unexpected_loss() {
        return Some(match drain.lost_reasons.get(pod) {
            Some(reason) => KeepReason::NotReplaced { pod: Arc::clone(pod), reason: reason.clone() },
            None => KeepReason::NoController(Arc::clone(pod)),
        });
    }
    if let Some(pod) = drain.needs_force.first() {
        return Some(KeepReason::NoController(Arc::clone(pod)));
    }
    if let Some(pod) = drain.needs_delete_emptydir_data.first() {
        return Some(KeepReason::EmptyDir(Arc::clone(pod)));
    }
    if let Some(budget) = drain.blocking_budgets.first() {
        return Some(KeepReason::Budget(budget.clone()));
    }
    drain.host_paths.first().cloned().map(KeepReason::HostPath)
}

/// Returns the requested share of CPU or memory, whichever is larger, in thousandths.
fn utilization(node: NodeView<'_>) -> i64 {
    let used = node.requested();
    let total = node.allocatable();
    permille(used.milli_cpu, total.milli_cpu).max(permille(used.memory, total.memory))
}

fn permille(used: i64, total: i64) -> i64 {
    used.saturating_mul(1000).checked_div(total).unwrap_or_default()
}
