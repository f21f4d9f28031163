//! Adds and removes nodes, with their DaemonSet pods.

use std::collections::HashSet;
use std::sync::Arc;

use super::state::LoadedDaemonSet;
use super::workloads::{controller, is_tied_to_node, renamed};
use super::{Placement, Simulation};
use crate::framework::Profile;
use crate::plugins::{NodeAffinity, TaintToleration};
use crate::schedule::check_node;
use crate::snapshot::NodeView;
use crate::terms::HOSTNAME;
use crate::{Error, NodeInfo, PodInfo};

impl Simulation {
    /// Adds or updates a node, and places the DaemonSet pods that it lacks.
    pub fn add_node(&mut self, node: NodeInfo) -> Vec<Placement> {
        // The node's pending DaemonSet pods are created again below, if it still needs them.
        let name = Arc::clone(&node.name);
        Arc::make_mut(&mut self.pending)
            .retain(|pod| pod.node_name.as_ref() != Some(&name) || !is_tied_to_node(pod));
        self.snapshot_mut().upsert_node(Arc::new(node));

        let pods = self.create_daemon_pods(&name, &HashSet::new());
        self.place_all(pods)
    }

    /// [Adds](Self::add_node) a ready node with the size, labels, taints and CSI drivers of the node `like`. Its local
    /// volumes and ResourceSlices are not copied.
    ///
    /// # Errors
    /// [`Error::UnknownNode`] if `like` does not exist.
    pub fn add_node_like(&mut self, like: &str, name: &str) -> Result<Vec<Placement>, Error> {
        let mut node = Arc::unwrap_or_clone(self.node_info(like)?);
        // A drain sets the limit to zero, and remembers the old one.
        if node.allocatable.base.pods == 0 {
            node.allocatable.base.pods = self.pod_limits.get(&node.name).copied().unwrap_or_default();
        }

        node.name = name.into();
        node.unschedulable = false;
        node.labels.insert(HOSTNAME.to_owned(), name.to_owned());
        node.taints.retain(|taint| !taint.key.starts_with("node.kubernetes.io/"));

        if let Some(mut drivers) = self.snapshot().storage().csi_node(like).cloned() {
            // A driver of local volumes has its own label for the node's name.
            for key in drivers.spec.drivers.iter().flat_map(|driver| driver.topology_keys.iter().flatten()) {
                if node.labels.get(key).is_some_and(|value| value == like) {
                    node.labels.insert(key.clone(), name.to_owned());
                }
            }

            drivers.metadata.name = Some(name.to_owned());
            self.snapshot_mut().storage_mut().upsert_csi_node(drivers);
        }
        Ok(self.add_node(node))
    }

    /// Deletes a node and its pods, whose replacements become [pending](Self::pending).
    ///
    /// # Errors
    /// [`Error::UnknownNode`] if the node does not exist.
    pub fn remove_node(&mut self, name: &str) -> Result<(), Error> {
        self.node_info(name)?;
        for pod in self.pods_on(name) {
            self.remove(&pod.key);
            if !is_tied_to_node(&pod)
                && let Some(replacement) = self.disrupt(&pod)
            {
                self.add_pending([replacement]);
            }
        }

        Arc::make_mut(&mut self.pending).retain(|pod| pod.node_name.as_deref() != Some(name));
        self.snapshot_mut().remove_node(name);
        Ok(())
    }

    pub(super) fn node_info(&self, name: &str) -> Result<Arc<NodeInfo>, Error> {
        let info = self.snapshot().node(name).and_then(|node| node.info());
        info.cloned().ok_or_else(|| Error::UnknownNode(name.to_owned()))
    }

    pub(super) fn pods_on(&self, node: &str) -> Vec<Arc<PodInfo>> {
        self.snapshot().node(node).map(|node| node.pods().to_vec()).unwrap_or_default()
    }

    /// Adds the DaemonSet pods that the nodes lack to the pending pods.
    pub(super) fn add_daemon_pods(&mut self, nodes: &[Arc<str>]) {
        let pending = self.pending_keys();
        for node in nodes {
            let pods = self.create_daemon_pods(node, &pending);
            self.add_pending(pods);
        }
    }

    fn create_daemon_pods(&mut self, node: &str, pending: &HashSet<Arc<str>>) -> Vec<Arc<PodInfo>> {
        let catalog = Arc::clone(&self.catalog);
        let mut pods = Vec::new();

        for LoadedDaemonSet { workload, prototype } in &catalog.daemon_sets {
            let Some(view) = self.snapshot().node(node) else { continue };
            let Some(draft) = self.missing_daemon_pod(prototype, view) else { continue };
            if pending.contains(&draft.key) {
                continue;
            }

            match self.create_replica(workload, draft, 0) {
                Ok(pod) => pods.push(Arc::new(pod)),
                Err(rejected) => Arc::make_mut(&mut self.rejected).push(*rejected),
            }
        }
        pods
    }

    /// Returns the pod that a DaemonSet would create for a node, restricted to it by `node_name`.
    pub(super) fn missing_daemon_pod(&self, daemon: &PodInfo, node: NodeView<'_>) -> Option<PodInfo> {
        let has_pod = node.pods().iter().any(|pod| {
            pod.namespace() == daemon.namespace()
                && controller(pod)
                    .is_some_and(|owner| owner.kind == "DaemonSet" && owner.name == daemon.name())
        });
        if has_pod {
            return None;
        }

        // The DaemonSet controller goes by affinity and taints alone, and leaves the rest to the scheduler.
        let empty = Profile {
            scheduler_name: String::new(),
            plugins: Vec::new(),
            percentage_of_nodes_to_score: None,
        };
        let eligibility = empty.with(Arc::new(NodeAffinity::default()), 0).with(Arc::new(TaintToleration), 0);
        if check_node(self.snapshot(), daemon, &eligibility, node.id()).is_err() {
            return None;
        }

        let pod = renamed(daemon, format!("{}-{}", daemon.key, node.name()));
        Some(pod.bound_to(&node.info()?.name))
    }
}
