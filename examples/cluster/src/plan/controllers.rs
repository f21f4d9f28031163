//! The control plane of a simulation: the pure code of the workload controllers, and real admission.

mod reconcile;
mod replace;
mod replicas;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Mutex, OnceLock};

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube_ctrl::workload::Dependent;
use kube_sched::framework::Reason;
use kube_sched::internal::SimulationExt;
use kube_sched::internal::{Changes, ControlPlane, Replica};
use kube_sched::simulation::Objects;
use kube_sched::{PodInfo, Simulation};
use serde_json::Value;

use super::admission::{Admission, service_account};
use super::error::Error;
use super::factory::Factory;
use super::object::{name, namespace, remove_server_fields};
use super::owner::{self, Owner, OwnerKey};
use super::quotas::Quotas;
use super::version::Version;
use crate::check::controller_user;
use replicas::ReplicaSource;

/// The state of the controllers in one fork of a simulation.
#[derive(Debug, Clone)]
pub(super) struct Controllers {
    input: Arc<Input>,
    quotas: Quotas,
    /// The direct owners of the pods that manifests have added, with their defaults.
    added: Arc<BTreeMap<OwnerKey, Value>>,
    /// The workload that the latest replica was created for.
    source: Option<ReplicaSource>,
    /// The pods that controllers have created beyond [`Input::members`].
    new_members: Arc<BTreeMap<OwnerKey, BTreeSet<Arc<str>>>>,
    histories: BTreeMap<OwnerKey, History>,
    /// The owners to reconcile next.
    queue: BTreeSet<OwnerKey>,
    /// The owners to reconcile once a quota has more room.
    rejected: BTreeSet<OwnerKey>,
    /// The StatefulSets to reconcile once one of these pods has a node; `None` before the first reconcile.
    waiting: Option<BTreeMap<OwnerKey, Vec<Arc<str>>>>,
}

/// The input and the caches, which all forks share.
#[derive(Debug)]
struct Input {
    objects: Arc<Objects>,
    factory: Factory,
    minor_version: u32,
    rolling_replica_sets: HashSet<OwnerKey>,
    /// The keys of each owner's pods after loading.
    members: OnceLock<HashMap<OwnerKey, Vec<Arc<str>>>>,
    owners: Mutex<HashMap<OwnerKey, Arc<Owner>>>,
}

/// The deleted pods of an owner.
#[derive(Debug, Clone, Default)]
struct History {
    /// The pods that have no replacement yet, by key.
    vacancies: BTreeMap<Arc<str>, Arc<PodInfo>>,
    /// The pods of a Job that count as failed.
    disrupted: Vec<Arc<PodInfo>>,
    /// Why the vacancies remain.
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
        let limited = quotas
            .namespaces()
            .flat_map(|namespace| owner::KINDS.map(|kind| objects.of_kind(kind, namespace)));
        let queue = limited.flatten().map(|workload| OwnerKey::of_workload(&workload)).collect();

        let input = Input {
            factory: Factory::new(Arc::clone(&objects), admission),
            minor_version: version.minor,
            rolling_replica_sets: owner::rolling_replica_sets(&objects),
            members: OnceLock::new(),
            owners: Mutex::default(),
            objects: Arc::clone(&objects),
        };
        let controllers = Self {
            input: Arc::new(input),
            quotas,
            added: Arc::default(),
            source: None,
            new_members: Arc::default(),
            histories: BTreeMap::new(),
            queue,
            rejected: BTreeSet::new(),
            waiting: None,
        };

        let mut simulation = Simulation::load_with(&objects, Box::new(controllers))?.with_live_sampling();
        for (cause, subject) in warnings {
            simulation.warn(cause, &subject);
        }
        Ok(simulation)
    }

    /// Creates a PVC of a StatefulSet, unless it exists.
    fn create_claim(&mut self, cluster: &mut Simulation, claim: &Dependent) -> Result<(), Reason> {
        let key = format!("{}/{}", namespace(&claim.object), name(&claim.object));
        if let Some(existing) = cluster.snapshot().storage().persistent_volume_claim(&key) {
            if existing.metadata.deletion_timestamp.is_some() {
                cluster.warn("PersistentVolumeClaims that are being deleted are not created again", &key);
            }
            return Ok(());
        }

        let verdict = self.input.factory.admit(cluster, claim.object.clone(), &controller_user(claim));
        let mut admitted = verdict.map_err(admission_reason)?;
        remove_server_fields(&mut admitted);
        self.quotas.charge_claim(&admitted).map_err(quota_reason)?;

        let claim: PersistentVolumeClaim =
            serde_json::from_value(admitted).map_err(|error| admission_reason(error.to_string()))?;
        cluster.snapshot_mut().storage_mut().upsert_claim(claim);
        Ok(())
    }

    /// Returns a pod's ServiceAccount as `namespace/name`, if the input has those of the cluster but not this one.
    fn missing_account(&self, pod: &Value) -> Option<String> {
        let objects = &self.input.objects;
        let account = service_account(pod);
        let is_known = account == "default" || objects.contains("ServiceAccount", namespace(pod), account);
        (!is_known && objects.has_stored("ServiceAccount")).then(|| format!("{}/{account}", namespace(pod)))
    }

    /// Releases the quota of a deleted pod, and remembers that it lacks a replacement.
    fn vacate(&mut self, pod: &Arc<PodInfo>) {
        if self.quotas.release(pod) {
            self.queue.extend(self.rejected.extract_if(.., |owner| owner.namespace == pod.namespace()));
        }

        let Some(owner) = OwnerKey::of_pod(pod) else { return };
        if !pod.is_terminating() {
            let history = self.histories.entry(owner.clone()).or_default();
            history.vacancies.insert(Arc::clone(&pod.key), Arc::clone(pod));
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
        self.quotas.charge_pod(cluster, &pod.object).map_err(quota_reason)?;
        Ok(pod.info.clone())
    }

    fn disrupt(&mut self, pod: &Arc<PodInfo>) {
        self.vacate(pod);

        // A Job has counted a terminating pod once that has no finalizer.
        let is_counted =
            pod.is_terminating() && pod.template.metadata.finalizers.as_ref().is_none_or(Vec::is_empty);
        if let Some(job) = OwnerKey::of_pod(pod).filter(|owner| owner.kind == "Job" && !is_counted) {
            self.histories.entry(job).or_default().disrupted.push(Arc::clone(pod));
        }
    }

    fn reconcile(&mut self, cluster: &mut Simulation) -> Changes {
        let has_scheduled = self.waiting.is_some();
        let changes = self.reconcile_queued(cluster);
        if has_scheduled {
            self.warn_of_early_pods(cluster);
        }
        changes
    }

    fn explain_loss(&self, pod: &PodInfo) -> Option<String> {
        let owner = OwnerKey::of_pod(pod)?;
        let reason = self.histories.get(&owner).and_then(|history| history.reason.clone());
        Some(reason.unwrap_or_else(|| match owner.kind.as_str() {
            "StatefulSet" => format!("{owner} waits for another pod to become ready, or wants no such pod"),
            _ => format!("{owner} wants no further pod"),
        }))
    }
}

fn quota_reason(message: String) -> Reason {
    Reason::ResourceQuota(message.into())
}

fn admission_reason(message: String) -> Reason {
    Reason::Admission(message.into())
}
