//! Creates the pods of workloads from manifests.

use std::sync::Arc;

use kube_api::User;
use kube_ctrl::workload::{Dependent, dependents};
use kube_sched::Simulation;
use kube_sched::framework::Reason;
use kube_sched::internal::Replica;
use kube_sched::internal::SimulationExt;
use serde_json::Value;

use super::super::admission::{Refusal, operator};
use super::super::factory::AdmittedPod;
use super::super::object::{is_stored, name, remove};
use super::super::owner::OwnerKey;
use super::{Controllers, admission_reason};
use crate::check::controller_user;

/// A workload whose replicas are being created.
#[derive(Debug, Clone)]
pub(super) struct ReplicaSource {
    workload: Arc<Value>,
    /// The workload, or its ReplicaSet or Job.
    owner: Arc<Value>,
    /// The pod, if all replicas are alike.
    pod: Option<Arc<AdmittedPod>>,
}

impl Controllers {
    /// Returns an admitted replica, after creating its PVCs.
    pub(super) fn admit_replica(
        &mut self,
        cluster: &mut Simulation,
        replica: &Replica<'_>,
    ) -> Result<Arc<AdmittedPod>, Reason> {
        let mut source = match self.source.take() {
            Some(source) if Arc::ptr_eq(&source.workload, replica.workload) => source,
            _ => {
                let owner = Arc::new(self.create_owner(cluster, replica.workload).map_err(admission_reason)?);
                ReplicaSource { workload: Arc::clone(replica.workload), owner, pod: None }
            }
        };

        let pod = match &source.pod {
            Some(pod) => Arc::clone(pod),
            None => self.build_replica(cluster, &source.owner, replica.index)?,
        };
        let is_indexed =
            source.owner["kind"] == "StatefulSet" || source.owner["spec"]["completionMode"] == "Indexed";
        source.pod = (!is_indexed).then(|| Arc::clone(&pod));
        self.source = Some(source);
        Ok(pod)
    }

    /// Admits a workload, and returns the object that controls its pods.
    fn create_owner(&mut self, cluster: &mut Simulation, workload: &Value) -> Result<Value, String> {
        if workload["kind"] == "Pod" {
            return Ok(workload.clone());
        }

        // An exported object has its defaults, of which some may not be sent again.
        let mut owner = workload.clone();
        if !is_stored(workload) && workload["metadata"]["uid"].is_null() {
            self.quotas.check_workload(cluster, workload);
            owner = self.input.factory.admit(cluster, owner, &operator())?;
            remove(&mut owner, "/metadata", "resourceVersion");
        }

        if matches!(workload["kind"].as_str(), Some("Deployment" | "CronJob")) {
            remove(&mut owner, "/spec", "paused");
            let mut child = build(&owner, 0)?.pop().ok_or("the workload has no spec")?;
            // The scheduler knows the selector of these pods by the workload's name.
            child.object["metadata"]["name"] = name(workload).into();
            owner = match child.object["kind"] == "Job" {
                true => self.input.factory.admit(cluster, child.object.clone(), &controller_user(&child))?,
                false => child.object,
            };
        }

        Arc::make_mut(&mut self.added).insert(OwnerKey::of_workload(&owner), owner.clone());
        Ok(owner)
    }

    fn build_replica(
        &mut self,
        cluster: &mut Simulation,
        owner: &Value,
        index: usize,
    ) -> Result<Arc<AdmittedPod>, Reason> {
        if owner["kind"] == "Pod" {
            return self.admit_new_pod(cluster, owner, &operator());
        }

        let mut claims = build(owner, index).map_err(admission_reason)?;
        let mut pod = claims.pop().ok_or(Reason::Admission("the workload has no spec".into()))?;
        claims.iter().try_for_each(|claim| self.create_claim(cluster, claim))?;

        // The simulation restricts the pod to its node.
        if owner["kind"] == "DaemonSet" {
            pod.object["spec"]["affinity"] = owner["spec"]["template"]["spec"]["affinity"].clone();
        }
        self.admit_new_pod(cluster, &pod.object, &controller_user(&pod))
    }

    fn admit_new_pod(
        &self,
        cluster: &mut Simulation,
        pod: &Value,
        user: &User,
    ) -> Result<Arc<AdmittedPod>, Reason> {
        if let Some(account) = self.missing_account(pod) {
            cluster.warn("ServiceAccounts that are missing from the input are assumed to be added", &account);
        }
        let verdict = self.input.factory.admit_pod(cluster, pod, user);
        verdict.map_err(|(Refusal::Rejected(message) | Refusal::Invalid(message))| admission_reason(message))
    }
}

fn build(workload: &Value, index: usize) -> Result<Vec<Dependent>, String> {
    dependents(workload, index.try_into().unwrap_or(i32::MAX)).map_err(|error| error.to_string())
}
