//! The state of a simulation, its options and its fork.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use fastrand::Rng;
use k8s_openapi::api::resource::v1::ResourceClaim;
use kube_api_values::eviction::Health;

use super::budgets::Budget;
use super::drain::DrainOptions;
use super::transaction::{PluginState, Undo};
use super::warnings::Warnings;
use super::{ControlPlane, Placement, WorkloadTemplate};
use crate::framework::Profile;
use crate::schedule::Engine;
use crate::snapshot::CowMap;
use crate::{Error, PodAdmission, PodInfo, Snapshot};

/// A cluster on which pods are placed as a running scheduler would place them, with volumes, devices and preemption.
///
/// The same input and calls give the same results, and a call that fails changes only the [warnings](Self::warnings).
/// See the [module](super) for what is modelled.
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
    /// The loaded pods that have a node but are not ready, by key. One that is still `Pending` has no health, since
    /// budgets do not apply to it.
    pub(super) unhealthy: CowMap<Arc<str>, Option<Health>>,
    /// How many more healthy pods each budget has than when it was loaded, by its key.
    pub(super) healthy_changes: CowMap<Arc<str>, i64>,
    pub(super) control_plane: Option<Box<dyn ControlPlane>>,
    pub(super) rejected: Arc<Vec<Placement>>,
    pub(super) has_random_order: bool,
    /// Whether the search for nodes stops as early as that of a live scheduler.
    pub(super) has_live_sampling: bool,
    /// The `percentage_of_nodes_to_score` of each profile, as the caller gave it.
    pub(super) given_percentages: Arc<[Option<u8>]>,
    pub(super) plugin_state: PluginState,
    pub(super) drain_options: DrainOptions,
    pub(super) warnings: Warnings,
    /// The changes to pods, nodes and volumes since the start of a [transaction](Self::transaction).
    pub(super) journal: Option<Vec<Undo>>,
}

/// The loaded objects that controllers and admission read, but the scheduler does not.
#[derive(Debug, Clone, Default)]
pub(super) struct Catalog {
    pub(super) admission: PodAdmission,
    /// The claim that each ResourceClaimTemplate creates, by `namespace/name`.
    pub(super) claim_templates: BTreeMap<String, ResourceClaim>,
    pub(super) daemon_sets: Vec<LoadedDaemonSet>,
    /// The pods whose DaemonSet is gone, by `namespace/name`.
    pub(super) orphaned_daemon_pods: BTreeSet<Arc<str>>,
    /// The PodDisruptionBudgets, by namespace.
    pub(super) budgets: BTreeMap<String, Vec<Arc<Budget>>>,
    /// The name of a claimed PV that only one host can reach, by that host's name.
    pub(super) local_volumes: BTreeMap<String, String>,
}

/// A DaemonSet whose pods are created on new nodes.
#[derive(Debug, Clone)]
pub(super) struct LoadedDaemonSet {
    pub(super) workload: WorkloadTemplate,
    /// An admitted pod of the DaemonSet, which has its name.
    pub(super) prototype: PodInfo,
}

impl Default for Simulation {
    /// An empty cluster with the default profile.
    fn default() -> Self {
        let empty = Self {
            engine: Engine::new(Snapshot::new(), &[], Rng::with_seed(0)),
            catalog: Arc::default(),
            pending: Arc::default(),
            reservations: CowMap::default(),
            pod_limits: CowMap::default(),
            unhealthy: CowMap::default(),
            healthy_changes: CowMap::default(),
            control_plane: None,
            rejected: Arc::default(),
            has_random_order: false,
            has_live_sampling: false,
            given_percentages: Arc::default(),
            plugin_state: PluginState::InSnapshot,
            drain_options: DrainOptions::default(),
            warnings: Warnings::default(),
            journal: None,
        };
        empty.with_profiles(&[Profile::default()])
    }
}

impl Simulation {
    /// Replaces the default profile. A pod whose `schedulerName` has no profile is never placed.
    #[must_use]
    pub fn with_profiles(self, profiles: &[Profile]) -> Self {
        let mut simulation = Self {
            engine: Engine::new(self.engine.snapshot, profiles, self.engine.rng),
            given_percentages: profiles.iter().map(|profile| profile.percentage_of_nodes_to_score).collect(),
            plugin_state: PluginState::of(profiles),
            ..self
        };
        simulation.set_percentages();
        simulation
    }

    /// Predicts a live scheduler, which scores only a sample of the feasible nodes in a cluster of more than 100. That
    /// is also faster. By default all are scored, unless the profile has a
    /// [percentage](Profile::percentage_of_nodes_to_score).
    #[must_use]
    pub fn with_live_sampling(mut self) -> Self {
        self.has_live_sampling = true;
        self.set_percentages();
        self
    }

    fn set_percentages(&mut self) {
        for (state, given) in self.engine.profiles.iter_mut().zip(self.given_percentages.iter()) {
            let percentage = match given {
                None | Some(0) if !self.has_live_sampling => Some(100),
                given => *given,
            };
            Arc::make_mut(&mut state.profile).percentage_of_nodes_to_score = percentage;
        }
    }

    /// Seeds the tie-break between nodes with equal scores. Default 0.
    #[must_use]
    pub fn with_seed(mut self, seed: u64) -> Self {
        self.engine.rng.seed(seed);
        self
    }

    /// Evicts and schedules pods in a random order, as a cluster does, and breaks ties between nodes and PVs by `seed`.
    /// A result that changes with the seed is not certain.
    #[must_use]
    pub fn with_random_order(mut self, seed: u64) -> Self {
        self.snapshot_mut().storage_mut().tie_break_seed = Some(seed);
        Self { has_random_order: true, ..self.with_seed(seed) }
    }

    /// Sets the losses that a [drain](Self::drain) or a [consolidation](Self::consolidate) may cause. Default: none.
    #[must_use]
    pub fn with_drain_options(self, drain_options: DrainOptions) -> Self {
        Self { drain_options, ..self }
    }

    /// An independent copy-on-write clone; O(1), besides the [copies of plugins](crate::framework::Plugin::fork).
    ///
    /// If a plugin may have state and provides no copy, the fork places no pod, and its message names the plugin.
    #[must_use]
    pub fn fork(&self) -> Self {
        self.clone()
    }

    /// Fails if a fork, or a trial that is undone, could not place pods.
    pub(super) fn check_forkable(&self) -> Result<(), Error> {
        match self.plugin_state {
            PluginState::Unforkable(plugin) => Err(Error::UnforkablePlugin(plugin)),
            PluginState::InSnapshot | PluginState::Forkable => Ok(()),
        }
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
}
