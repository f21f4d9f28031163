//! The state of a simulation, with fork and undo.

use std::collections::BTreeMap;
use std::sync::Arc;

use fastrand::Rng;
use k8s_openapi::api::resource::v1::ResourceClaim;

use super::budgets::Budget;
use super::warnings::Warnings;
use crate::framework::Profile;
use crate::schedule::Engine;
use crate::snapshot::CowMap;
use crate::{NodeInfo, PodAdmission, PodInfo, Snapshot};

/// A cluster on which pods are placed as a running scheduler would place them, with volumes, devices and preemption.
///
/// The same input and calls give the same results. See the [module](super) for what is modelled.
///
/// ```
/// # use kube_sched_core as kube_sched;
/// use kube_sched::Simulation;
///
/// let mut cluster = Simulation::from_yaml("
/// {apiVersion: v1, kind: Node, metadata: {name: old}, status: {capacity: {cpu: 1, pods: 110}}}
/// ---
/// {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 1,
///   template: {spec: {containers: [{name: web}]}}}}")?;
/// cluster.place_pending();
/// assert!(!cluster.fork().drain(&["old"])?.is_complete());
///
/// cluster.add_node_like("old", "new")?;
/// assert_eq!(cluster.drain(&["old"])?.placements[0].node.as_deref(), Some("new"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct Simulation {
    pub(super) engine: Engine,
    pub(super) catalog: Arc<Catalog>,
    pub(super) pending: Arc<Vec<Arc<PodInfo>>>,
    /// The keys of the ResourceClaims that are reserved for each pod, by its UID.
    pub(super) reservations: CowMap<Arc<str>, Vec<Arc<str>>>,
    /// The allocatable pods of nodes before a drain set them to zero, by node name.
    pub(super) pod_limits: CowMap<Arc<str>, i64>,
    pub(super) warnings: Warnings,
    /// The changes to pods and nodes since the start of a [transaction](Self::transaction).
    journal: Option<Vec<Undo>>,
}

/// The loaded objects that controllers and admission read, but the scheduler does not.
#[derive(Debug, Clone, Default)]
pub(super) struct Catalog {
    pub(super) admission: PodAdmission,
    /// The claim that each ResourceClaimTemplate creates, by `namespace/name`.
    pub(super) claim_templates: BTreeMap<String, ResourceClaim>,
    /// A pod of each DaemonSet, with the DaemonSet's name.
    pub(super) daemons: Vec<PodInfo>,
    /// The PodDisruptionBudgets, by namespace.
    pub(super) budgets: BTreeMap<String, Vec<Budget>>,
    /// The name of a claimed PV that only one host can reach, by that host's name.
    pub(super) local_volumes: BTreeMap<String, String>,
}

#[derive(Debug, Clone)]
pub(super) enum Undo {
    RemovePod(Arc<str>),
    RestorePod(Arc<PodInfo>),
    RestoreNode(Arc<NodeInfo>),
}

impl Default for Simulation {
    /// An empty cluster with the default profile.
    fn default() -> Self {
        Self {
            engine: Engine::new(Snapshot::new(), &[Profile::default()], Rng::with_seed(0)),
            catalog: Arc::default(),
            pending: Arc::default(),
            reservations: CowMap::default(),
            pod_limits: CowMap::default(),
            warnings: Warnings::default(),
            journal: None,
        }
    }
}

impl Simulation {
    /// Replaces the default profile. A pod whose `schedulerName` has no profile is never placed.
    #[must_use]
    pub fn with_profiles(self, profiles: &[Profile]) -> Self {
        Self { engine: Engine::new(self.engine.snapshot, profiles, self.engine.rng), ..self }
    }

    /// Seeds the tie-break between nodes with equal scores. Default 0.
    #[must_use]
    pub fn with_seed(mut self, seed: u64) -> Self {
        self.engine.rng.seed(seed);
        self
    }

    /// An independent copy-on-write clone; O(1).
    #[must_use]
    pub fn fork(&self) -> Self {
        self.clone()
    }

    /// The nodes, the placed pods, and the volumes and devices.
    #[must_use]
    pub fn snapshot(&self) -> &Snapshot {
        &self.engine.snapshot
    }

    /// Gives direct access to the snapshot, for example to add the ResourceSlices of a new node.
    pub fn snapshot_mut(&mut self) -> &mut Snapshot {
        &mut self.engine.snapshot
    }

    /// The loaded classes and LimitRanges, to admit a new pod with.
    #[must_use]
    pub fn admission(&self) -> &PodAdmission {
        &self.catalog.admission
    }

    /// The loaded and evicted pods that have no node, for [`place_pending`](Self::place_pending).
    #[must_use]
    pub fn pending(&self) -> &[Arc<PodInfo>] {
        &self.pending
    }

    /// Names what could not be modelled so far, and may make a real cluster behave differently.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.lines()
    }

    /// Runs `change`, and undoes it unless `keep` accepts its result. A fork would copy a shard of each index for
    /// every pod that moves.
    pub(super) fn transaction<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> T,
        keep: impl FnOnce(&T) -> bool,
    ) -> T {
        let storage = Arc::clone(&self.engine.snapshot.storage);
        let devices = Arc::clone(&self.engine.snapshot.devices);
        let seed = self.engine.rng.get_seed();
        let pending = Arc::clone(&self.pending);
        let reservations = self.reservations.clone();

        self.journal = Some(Vec::new());
        let result = change(self);
        let journal = self.journal.take().unwrap_or_default();
        if keep(&result) {
            return result;
        }

        for undo in journal.into_iter().rev() {
            match undo {
                Undo::RemovePod(key) => self.engine.snapshot.remove_pod(&key),
                Undo::RestorePod(pod) => self.engine.snapshot.upsert_pod(pod),
                Undo::RestoreNode(node) => _ = self.engine.snapshot.upsert_node(node),
            }
        }
        self.engine.snapshot.storage = storage;
        self.engine.snapshot.devices = devices;
        self.engine.rng.seed(seed);
        self.pending = pending;
        self.reservations = reservations;
        result
    }

    pub(super) fn record(&mut self, undo: Undo) {
        if let Some(journal) = &mut self.journal {
            journal.push(undo);
        }
    }
}
