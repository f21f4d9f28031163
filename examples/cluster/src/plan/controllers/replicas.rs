//! Creates the pods of workloads from manifests.
//!
//! A workload goes the same way as in a cluster: it is admitted, a Deployment gets a ReplicaSet and a CronJob a Job,
//! and then each pod is built by the controller's own code and admitted.

use std::sync::Arc;

use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use kube_api::User;
use kube_ctrl::workload::{self, Dependent};
use kube_ctrl_informer::Field;
use kube_ctrl_json::from_value;
use kube_sched::Simulation;
use kube_sched::internal::{Replica, SimulationExt};
use serde_json::Value;

use super::Controllers;
use crate::check::controller_user;
use crate::plan::admission::manifest_user;
use crate::plan::factory::AdmittedPod;
use crate::plan::object;
use crate::plan::owner_key::OwnerKey;
use crate::plan::refusal::CreateError;

/// A workload whose replicas are being created.
#[derive(Debug, Clone)]
pub(super) struct ReplicaSource {
    /// The workload as the simulation has passed it, by whose address it is recognized.
    workload: Arc<Value>,
    /// The admitted workload, or its ReplicaSet or Job. A pod is its own owner.
    owner: Arc<Value>,
    /// Whether each replica depends on its index.
    is_indexed: bool,
    /// The first replica, which stands for all others unless they are indexed.
    shared_pod: Option<Arc<AdmittedPod>>,
}

/// The direct owner of pods that a manifest has added.
#[derive(Debug, Clone)]
pub(super) struct AddedOwner {
    /// The owner with its defaults.
    pub(super) object: Value,
    /// Whether it is a StatefulSet that creates each pod only once the earlier ones are ready.
    pub(super) is_ordered: bool,
}

impl Controllers {
    /// Returns an admitted replica, after creating its PVCs.
    pub(super) fn admit_replica(
        &mut self,
        cluster: &mut Simulation,
        replica: &Replica<'_>,
    ) -> Result<Arc<AdmittedPod>, CreateError> {
        // The replicas of a workload are created one after the other, so only the latest source is kept.
        let mut source = match self.replica_source.take() {
            Some(source) if Arc::ptr_eq(&source.workload, replica.workload) => source,
            _ => self.create_source(cluster, replica.workload)?,
        };

        let pod = match &source.shared_pod {
            Some(pod) => Arc::clone(pod),
            None => self.build_replica(cluster, &source.owner, replica.index)?,
        };
        if !source.is_indexed {
            source.shared_pod = Some(Arc::clone(&pod));
        }

        self.replica_source = Some(source);
        Ok(pod)
    }

    fn create_source(
        &mut self,
        cluster: &mut Simulation,
        workload: &Arc<Value>,
    ) -> Result<ReplicaSource, CreateError> {
        let owner = self.create_owner(cluster, workload)?;
        Ok(ReplicaSource {
            workload: Arc::clone(workload),
            is_indexed: is_indexed(&owner)?,
            owner: Arc::new(owner),
            shared_pod: None,
        })
    }

    /// Admits a workload, and returns the object that controls its pods.
    fn create_owner(&mut self, cluster: &mut Simulation, workload: &Value) -> Result<Value, CreateError> {
        if object::kind(workload) == Pod::KIND {
            return Ok(workload.clone());
        }

        let admitted = self.admit_workload(cluster, workload)?;
        let owner = match object::kind(workload) {
            Deployment::KIND => {
                let mut deployment: Deployment = from_value(&admitted)?;
                deployment.spec.given_mut().paused = None;
                build_child(&object::encode(&deployment), object::name(workload))?.object
            }
            CronJob::KIND => {
                // A Job gets its selector and its defaults from the API server.
                let job = build_child(&admitted, object::name(workload))?;
                let user = controller_user(&job);
                self.shared.factory.admit(cluster, job.object, &user)?
            }
            _ => admitted,
        };

        let added = AddedOwner { object: owner.clone(), is_ordered: is_ordered(&owner)? };
        Arc::make_mut(&mut self.added_owners).insert(OwnerKey::of_workload(&owner), added);
        Ok(owner)
    }

    fn admit_workload(&self, cluster: &mut Simulation, workload: &Value) -> Result<Value, CreateError> {
        // An exported object has its defaults, of which some may not be sent again.
        if object::is_stored(workload) || object::has_uid(workload) {
            return Ok(workload.clone());
        }

        self.quotas.check_workload(cluster, workload);
        let mut admitted = self.shared.factory.admit(cluster, workload.clone(), &manifest_user())?;

        // With a resourceVersion, the workload would count as one that the cluster has acted on.
        object::remove_resource_version(&mut admitted);
        Ok(admitted)
    }

    fn build_replica(
        &mut self,
        cluster: &mut Simulation,
        owner: &Value,
        index: usize,
    ) -> Result<Arc<AdmittedPod>, CreateError> {
        if object::kind(owner) == Pod::KIND {
            return self.admit_new_pod(cluster, &decode_pod_manifest(owner)?, &manifest_user());
        }

        // The pod comes last, after the PVCs of a StatefulSet.
        let dependents = workload::dependents(owner, index.try_into().unwrap_or(i32::MAX))?;
        let (dependent, claims) = dependents.split_last().ok_or(CreateError::MissingSpec)?;
        for claim in claims {
            self.create_claim(cluster, claim)?;
        }

        // A DaemonSet's controller pins the pod to a placeholder node. The simulation restricts it to the real one.
        let mut pod: Pod = from_value(&dependent.object)?;
        if object::kind(owner) == DaemonSet::KIND {
            let daemon_set: DaemonSet = from_value(owner)?;
            let template = daemon_set.spec.value().template;
            pod.spec.get_or_insert_default().affinity = template.spec.and_then(|spec| spec.affinity);
        }

        self.admit_new_pod(cluster, &pod, &controller_user(dependent))
    }

    fn admit_new_pod(
        &self,
        cluster: &mut Simulation,
        pod: &Pod,
        user: &User,
    ) -> Result<Arc<AdmittedPod>, CreateError> {
        if let Some(account) = self.missing_service_account(pod) {
            cluster.warn("ServiceAccounts that are missing from the input are assumed to be added", &account);
        }
        Ok(self.shared.factory.admit_pod(cluster, pod, user)?)
    }
}

/// Builds the ReplicaSet of a Deployment, or the Job of a CronJob.
fn build_child(parent: &Value, workload_name: &str) -> Result<Dependent, CreateError> {
    let mut child = workload::dependents(parent, 0)?.pop().ok_or(CreateError::MissingSpec)?;

    // The scheduler knows the selector of the child's pods by the workload's name.
    object::set_name(&mut child.object, workload_name);
    Ok(child)
}

/// Decodes a pod from the input, except for the fields that a new pod does not have.
fn decode_pod_manifest(manifest: &Value) -> serde_json::Result<Pod> {
    let mut manifest = manifest.clone();
    object::remove_server_fields(&mut manifest);
    object::fill_null_annotations(&mut manifest);
    from_value(&manifest)
}

fn is_indexed(owner: &Value) -> serde_json::Result<bool> {
    match object::kind(owner) {
        StatefulSet::KIND => Ok(true),
        Job::KIND => {
            let job: Job = from_value(owner)?;
            Ok(job.spec.is_some_and(|spec| spec.completion_mode.as_deref() == Some("Indexed")))
        }
        _ => Ok(false),
    }
}

fn is_ordered(owner: &Value) -> serde_json::Result<bool> {
    if object::kind(owner) != StatefulSet::KIND {
        return Ok(false);
    }

    let set: StatefulSet = from_value(owner)?;
    Ok(set.spec.value().pod_management_policy.as_deref() != Some("Parallel"))
}
