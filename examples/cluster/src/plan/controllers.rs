//! The control plane of a simulation: the pure code of the workload controllers, and real admission.
//!
//! | Module | Purpose |
//! |---|---|
//! | `replicas` | Creates the pods of workloads from manifests |
//! | `reconcile` | Runs the controllers whose pods have been deleted |
//! | `replace` | Creates the pods that those controllers ask for |

mod reconcile;
mod replace;
mod replicas;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Mutex, OnceLock};

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube_ctrl::workload::Dependent;
use kube_sched::framework::Reason;
use kube_sched::internal::{Changes, ControlPlane, Replica, SimulationExt};
use kube_sched::simulation::Objects;
use kube_sched::{PodInfo, Simulation};

use super::admission::{Admission, DEFAULT_SERVICE_ACCOUNT, service_account};
use super::error::Error;
use super::factory::Factory;
use super::object;
use super::owner::{self, Owner};
use super::owner_key::OwnerKey;
use super::quotas::Quotas;
use super::refusal::CreateError;
use super::version::Version;
use crate::check::controller_user;
use replicas::{AddedOwner, ReplicaSource};

/// A pod's `namespace/name`.
type PodKey = Arc<str>;

/// The state of the controllers in one fork of a simulation.
#[derive(Debug, Clone)]
pub(super) struct Controllers {
    shared: Arc<Shared>,
    quotas: Quotas,
    /// The direct owners of the pods that manifests have added.
    added_owners: Arc<BTreeMap<OwnerKey, AddedOwner>>,
    /// The workload that the latest replica was created for.
    replica_source: Option<ReplicaSource>,
    /// The pods that controllers have created beyond [`Shared::loaded_pods`].
    new_pods: Arc<BTreeMap<OwnerKey, BTreeSet<PodKey>>>,
    deleted_pods: BTreeMap<OwnerKey, DeletedPods>,
    /// The owners to reconcile next.
    queue: BTreeSet<OwnerKey>,
    /// The owners to reconcile once a quota has more room.
    rejected: BTreeSet<OwnerKey>,
    /// The StatefulSets to reconcile once one of these pods has a node.
    waiting: BTreeMap<OwnerKey, Vec<PodKey>>,
    /// Whether the first reconcile, which indexes the loaded pods, has taken place.
    has_reconciled: bool,
}

/// The input and the caches, which all forks share.
#[derive(Debug)]
struct Shared {
    objects: Arc<Objects>,
    factory: Factory,
    minor_version: u32,
    rolling_replica_sets: HashSet<OwnerKey>,
    /// Each owner's pods after loading. The first reconcile sets this.
    loaded_pods: OnceLock<HashMap<OwnerKey, Vec<PodKey>>>,
    /// The owners that have been decoded so far.
    owners: Mutex<HashMap<OwnerKey, Arc<Owner>>>,
}

/// The deleted pods of an owner.
#[derive(Debug, Clone, Default)]
struct DeletedPods {
    /// The pods that have no replacement yet.
    unreplaced: BTreeMap<PodKey, Arc<PodInfo>>,
    /// The pods of a Job that count as failed.
    disrupted: Vec<Arc<PodInfo>>,
    /// The reason why pods are not replaced, as the answer shows it.
    reason: Option<String>,
}

impl Controllers {
    /// Loads a simulation with these controllers. Must not be called within a runtime.
    pub(super) fn simulate(objects: Objects, version: Version) -> Result<Simulation, Error> {
        let objects = Arc::new(objects);
        let mut admission = Admission::start(&objects, version.level()).map_err(Error::Broken)?;
        let mut warnings = admission.take_warnings();
        let quotas = Quotas::load(&objects, &mut warnings);

        // A quota may keep a workload short of pods, which then competes for what an eviction frees.
        let mut queue = BTreeSet::new();
        for namespace in quotas.namespaces() {
            for kind in owner::KINDS {
                queue.extend(
                    objects.of_kind(kind, namespace).map(|workload| OwnerKey::of_workload(&workload)),
                );
            }
        }

        let shared = Shared {
            objects: Arc::clone(&objects),
            factory: Factory::new(Arc::clone(&objects), admission),
            minor_version: version.minor,
            rolling_replica_sets: owner::rolling_replica_sets(&objects),
            loaded_pods: OnceLock::new(),
            owners: Mutex::default(),
        };
        let controllers = Self {
            shared: Arc::new(shared),
            quotas,
            added_owners: Arc::default(),
            replica_source: None,
            new_pods: Arc::default(),
            deleted_pods: BTreeMap::new(),
            queue,
            rejected: BTreeSet::new(),
            waiting: BTreeMap::new(),
            has_reconciled: false,
        };

        let mut simulation = Simulation::load_with(&objects, Box::new(controllers))?.with_live_sampling();
        for warning in warnings {
            simulation.warn(warning.cause, &warning.subject);
        }
        Ok(simulation)
    }

    /// Creates a PVC of a StatefulSet, unless it exists.
    fn create_claim(&mut self, cluster: &mut Simulation, claim: &Dependent) -> Result<(), CreateError> {
        let key = format!("{}/{}", object::namespace(&claim.object), object::name(&claim.object));
        if let Some(existing) = cluster.snapshot().storage().persistent_volume_claim(&key) {
            if existing.metadata.deletion_timestamp.is_some() {
                cluster.warn("PersistentVolumeClaims that are being deleted are not created again", &key);
            }
            return Ok(());
        }

        let mut admitted =
            self.shared.factory.admit(cluster, claim.object.clone(), &controller_user(claim))?;
        object::remove_server_fields(&mut admitted);
        self.quotas.charge_claim(&admitted)?;

        let claim: PersistentVolumeClaim = kube_ctrl_json::from_value(&admitted)?;
        cluster.snapshot_mut().storage_mut().upsert_claim(claim);
        Ok(())
    }

    /// Returns a pod's ServiceAccount as `namespace/name`, if the input has those of the cluster but not this one.
    fn missing_service_account(&self, pod: &Pod) -> Option<String> {
        let objects = &self.shared.objects;
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let name = service_account(pod);

        let exists = name == DEFAULT_SERVICE_ACCOUNT || objects.contains("ServiceAccount", namespace, name);
        if exists || !objects.has_stored("ServiceAccount") {
            return None;
        }
        Some(format!("{namespace}/{name}"))
    }

    /// Releases the quota of a deleted pod, and queues the owners that may create pods as a result.
    fn record_deletion(&mut self, pod: &Arc<PodInfo>) {
        let has_freed_quota = self.quotas.release(pod);
        if has_freed_quota {
            let retried = self.rejected.extract_if(.., |owner| owner.namespace == pod.namespace());
            self.queue.extend(retried);
        }

        let Some(owner) = OwnerKey::of_pod(pod) else { return };
        // A pod that was terminating in the input counts as replaced already.
        if !pod.is_terminating() {
            let deleted = self.deleted_pods.entry(owner.clone()).or_default();
            deleted.unreplaced.insert(Arc::clone(&pod.key), Arc::clone(pod));
        }
        self.queue.insert(owner);
    }
}

impl ControlPlane for Controllers {
    fn fork(&self) -> Box<dyn ControlPlane> {
        Box::new(self.clone())
    }

    fn create_replica(&mut self, cluster: &mut Simulation, replica: &Replica<'_>) -> Result<PodInfo, Reason> {
        let pod = self.admit_replica(cluster, replica)?;
        self.quotas.charge_pod(cluster, &pod.chargeable)?;
        Ok(pod.info.clone())
    }

    fn disrupt(&mut self, pod: &Arc<PodInfo>) {
        self.record_deletion(pod);

        // A Job has counted a terminating pod once that has no finalizer.
        let is_counted =
            pod.is_terminating() && pod.template.metadata.finalizers.as_ref().is_none_or(Vec::is_empty);
        if let Some(owner) = OwnerKey::of_pod(pod)
            && owner.is_job()
            && !is_counted
        {
            self.deleted_pods.entry(owner).or_default().disrupted.push(Arc::clone(pod));
        }
    }

    fn reconcile(&mut self, cluster: &mut Simulation) -> Changes {
        if !self.has_reconciled {
            self.has_reconciled = true;
            self.index_loaded_pods(cluster);
            // Pods are Pending only because the scheduler has not tried them yet, so there is nothing to warn of.
            return self.reconcile_queued(cluster);
        }

        let changes = self.reconcile_queued(cluster);
        self.warn_of_early_pods(cluster);
        changes
    }

    fn explain_loss(&self, pod: &PodInfo) -> Option<String> {
        let owner = OwnerKey::of_pod(pod)?;
        if let Some(deleted) = self.deleted_pods.get(&owner)
            && let Some(reason) = &deleted.reason
        {
            return Some(reason.clone());
        }

        if owner.is_stateful_set() {
            Some(format!("{owner} waits for another pod to become ready, or wants no such pod"))
        } else {
            Some(format!("{owner} wants no further pod"))
        }
    }
}
