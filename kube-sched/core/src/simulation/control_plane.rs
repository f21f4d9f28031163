//! The seam through which a simulation asks real controllers and real admission, on which this crate does not depend.

use std::fmt::Debug;
use std::sync::Arc;

use serde_json::Value;

use super::place::Moves;
use super::workloads::{controller, replacement};
use super::{Objects, Placement, Simulation, WorkloadTemplate};
use crate::framework::Reason;
use crate::{Error, PodInfo};

/// The workload controllers and the admission of a simulated cluster.
///
/// An implementation must be deterministic: the same sequence of calls gives the same results. The control plane is
/// detached from the `cluster` that its methods receive, so changing that cluster does not call it again.
pub trait ControlPlane: Debug + Send + Sync {
    /// Returns an independent copy. Each fork and each trial takes one, so it should be cheap.
    fn fork(&self) -> Box<dyn ControlPlane>;

    /// Builds and admits a further pod of a workload, after adding its PVCs to `cluster`.
    ///
    /// # Errors
    /// [`Reason::ResourceQuota`] or [`Reason::Admission`], if admission rejects the pod or one of its PVCs.
    fn create_replica(&mut self, cluster: &mut Simulation, replica: &Replica<'_>) -> Result<PodInfo, Reason>;

    /// Records that a pod was evicted or preempted, and is gone.
    fn disrupt(&mut self, pod: &Arc<PodInfo>);

    /// Lets the controllers take their next step. It is called until it changes nothing.
    fn reconcile(&mut self, cluster: &mut Simulation) -> Changes;

    /// Says why a deleted pod has no replacement.
    fn explain_loss(&self, pod: &PodInfo) -> Option<String>;
}

/// A pod to create for a workload.
#[derive(Debug)]
#[non_exhaustive]
pub struct Replica<'a> {
    /// The workload, or a Pod that stands for itself. All its replicas share one `Arc`.
    pub workload: &'a Arc<Value>,
    /// The zero-based number of the replica.
    pub index: usize,
}

/// The pods that controllers create and delete in one step.
#[derive(Debug, Default)]
pub struct Changes {
    /// The admitted pods. A replacement has the key of the pod that it replaces.
    pub created: Vec<PodInfo>,
    /// The keys of placed or pending pods.
    pub deleted: Vec<Arc<str>>,
}

/// The methods of a [`Simulation`] for the author of a [`ControlPlane`].
pub trait SimulationExt: Sized {
    /// [Loads](Simulation::load) a simulation whose new pods come from a control plane.
    ///
    /// # Errors
    /// As from [`Simulation::load`].
    fn load_with(objects: &Objects, control_plane: Box<dyn ControlPlane>) -> Result<Self, Error>;

    /// The first pod of each loaded workload that the control plane has not admitted.
    fn rejected(&self) -> &[Placement];

    /// Adds a [warning](Simulation::warnings).
    fn warn(&mut self, cause: &'static str, object: &str);

    /// Shuffles things that happen at the same time, if the [order is random](Simulation::with_random_order).
    fn shuffle<T>(&mut self, items: &mut [T]);
}

impl SimulationExt for Simulation {
    fn load_with(objects: &Objects, control_plane: Box<dyn ControlPlane>) -> Result<Self, Error> {
        Self { control_plane: Some(control_plane), ..Self::default() }.load_objects(objects)
    }

    fn rejected(&self) -> &[Placement] {
        &self.rejected
    }

    fn warn(&mut self, cause: &'static str, object: &str) {
        self.warnings.add(cause, object);
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        if self.has_random_order {
            self.engine.rng.shuffle(items);
        }
    }
}

impl Clone for Box<dyn ControlPlane> {
    fn clone(&self) -> Self {
        self.fork()
    }
}

impl Simulation {
    /// Turns the draft of a replica into the pod that the control plane creates, if there is one.
    pub(super) fn create_replica(
        &mut self,
        workload: &WorkloadTemplate,
        draft: PodInfo,
        index: usize,
    ) -> Result<PodInfo, Box<Placement>> {
        let replica = Replica { workload: &workload.object, index };
        let created =
            self.with_control_plane(|control_plane, cluster| control_plane.create_replica(cluster, &replica));
        match created {
            None => Ok(draft),
            Some(Ok(pod)) => Ok(PodInfo { key: draft.key, node_name: draft.node_name, ..pod }),
            Some(Err(reason)) => Err(Box::new(Placement::not_admitted(draft, reason))),
        }
    }

    /// Reports a removed pod to the control plane. Without one, this returns its replacement at once.
    pub(super) fn disrupt(&mut self, pod: &Arc<PodInfo>) -> Option<Arc<PodInfo>> {
        if let Some(control_plane) = &mut self.control_plane {
            control_plane.disrupt(pod);
            return None;
        }

        let new = replacement(pod)?;
        let copies = ["ReplicaSet", "ReplicationController", "DaemonSet", "Node"];
        if let Some(owner) = controller(pod).filter(|owner| !copies.contains(&owner.kind.as_str())) {
            self.warn("pods are replaced by copies, which these controllers may not do", &owner.kind);
        }
        Some(new)
    }

    /// Applies one step of the controllers, and returns whether it has changed anything.
    pub(super) fn reconcile(&mut self, moves: &mut Moves) -> bool {
        if self.control_plane.is_none() {
            return false;
        }

        // The controllers count the queued pods too.
        let waiting = self.pending.len();
        self.add_pending(moves.queue.drain(..));
        let changes = self.with_control_plane(|control_plane, cluster| control_plane.reconcile(cluster));
        moves.queue = Arc::make_mut(&mut self.pending).split_off(waiting);

        let Changes { created, deleted } = changes.unwrap_or_default();
        let has_changed = !created.is_empty() || !deleted.is_empty();
        for key in deleted {
            let removed = match moves.queue.iter().position(|pod| pod.key == key) {
                Some(position) => Some(moves.queue.remove(position)),
                None => self.remove(&key),
            };
            if let Some(pod) = removed {
                moves.deleted.insert(key, pod);
            }
        }
        moves.queue.extend(created.into_iter().map(Arc::new));
        has_changed
    }

    /// Detaches the control plane while `call` runs, so that it can change the cluster. Returns `None` without one.
    fn with_control_plane<T>(
        &mut self,
        call: impl FnOnce(&mut dyn ControlPlane, &mut Self) -> T,
    ) -> Option<T> {
        let mut control_plane = self.control_plane.take()?;
        let result = call(control_plane.as_mut(), self);
        self.control_plane = Some(control_plane);
        Some(result)
    }
}
