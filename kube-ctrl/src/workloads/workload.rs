//! Builds the objects that the controllers create for a new workload, without running the controllers.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::ReplicationController;
use kube_ctrl_informer::Field;
use kube_ctrl_json::from_value;
use serde::Serialize;
use serde_json::{Result, Value};

use crate::workloads::replicaset::pod_from_template;
use crate::workloads::revisions::RevisionName;
use crate::workloads::{cronjob, daemonset, deployment, job, statefulset};

/// The path of a workload's pod template.
const POD_TEMPLATE: &str = "spec.template";
/// The placeholder for the node that a DaemonSet's pod is pinned to.
const NODE_NAME: &str = "node";
/// The placeholder for the time of a CronJob's run. The Job's name ends with it, so its length is realistic.
const SCHEDULED_TIME: Timestamp = Timestamp::constant(1_800_000_000, 0);

/// An object that a controller creates for a workload.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Dependent {
    /// The object, as the controller sends it.
    pub object: Value,
    /// The controller's ServiceAccount in `kube-system`.
    pub service_account: &'static str,
    /// The path of the workload's field that the object is built from, such as `spec.template`. Empty for a
    /// Deployment's ReplicaSet, whose fields have the same paths as the Deployment's.
    pub template_path: String,
}

/// Returns the objects that a controller creates for a new workload, in order. `workload` is the object as the API
/// server stored it. Other kinds have none.
///
/// | workload | dependents |
/// |---|---|
/// | Deployment, CronJob | a ReplicaSet or a Job, which is a workload itself |
/// | ReplicaSet, ReplicationController, DaemonSet | a pod |
/// | Job | a pod, with the completion index `replica` if the Job is Indexed |
/// | StatefulSet | the claims and the pod of the replica with the zero-based index `replica` |
///
/// # Errors
/// Fails if the workload does not decode as its kind.
pub fn dependents(workload: &Value, replica: i32) -> Result<Vec<Dependent>> {
    let api_version = workload["apiVersion"].as_str().unwrap_or_default();
    let kind = workload["kind"].as_str().unwrap_or_default();

    match (api_version, kind) {
        ("apps/v1", "Deployment") => of_deployment(&from_value(workload)?),
        ("apps/v1", "ReplicaSet") => of_replica_set(&from_value(workload)?),
        ("apps/v1", "StatefulSet") => of_stateful_set(&from_value(workload)?, replica),
        ("apps/v1", "DaemonSet") => of_daemon_set(&from_value(workload)?),
        ("batch/v1", "Job") => of_job(&from_value(workload)?, replica),
        ("batch/v1", "CronJob") => of_cron_job(&from_value(workload)?),
        ("v1", "ReplicationController") => of_replication_controller(&from_value(workload)?),
        _ => Ok(Vec::new()),
    }
}

fn of_deployment(owner: &Deployment) -> Result<Vec<Dependent>> {
    let Some(spec) = owner.spec.given() else { return Ok(Vec::new()) };
    let set = deployment::first_replica_set(owner, spec);
    Ok(vec![dependent(&set, "deployment-controller", "")?])
}

fn of_replica_set(set: &ReplicaSet) -> Result<Vec<Dependent>> {
    let pod = pod_from_template(set, set.spec.given().and_then(|spec| spec.template.as_ref()));
    Ok(vec![dependent(&pod, "replicaset-controller", POD_TEMPLATE)?])
}

fn of_replication_controller(owner: &ReplicationController) -> Result<Vec<Dependent>> {
    let pod = pod_from_template(owner, owner.spec.as_ref().and_then(|spec| spec.template.as_ref()));
    Ok(vec![dependent(&pod, "replication-controller", POD_TEMPLATE)?])
}

fn of_stateful_set(set: &StatefulSet, replica: i32) -> Result<Vec<Dependent>> {
    const ACCOUNT: &str = "statefulset-controller";

    let Some(spec) = set.spec.given() else { return Ok(Vec::new()) };
    let ordinal = statefulset::ordinal_range(spec).start.saturating_add(replica);

    let mut dependents = Vec::new();
    for (index, template) in spec.volume_claim_templates.iter().flatten().enumerate() {
        let claim = statefulset::new_claim(set, template, ordinal);
        dependents.push(dependent(&claim, ACCOUNT, &format!("spec.volumeClaimTemplates[{index}]"))?);
    }

    let revision = RevisionName::new(set, &spec.template, None);
    let pod = statefulset::new_pod(set, &spec.template, &revision.name, ordinal);
    dependents.push(dependent(&pod, ACCOUNT, POD_TEMPLATE)?);
    Ok(dependents)
}

fn of_daemon_set(set: &DaemonSet) -> Result<Vec<Dependent>> {
    let Some(spec) = set.spec.given() else { return Ok(Vec::new()) };
    let revision = RevisionName::new(set, &spec.template, None);
    let pod = daemonset::new_pod(set, &revision.hash, NODE_NAME);
    Ok(vec![dependent(&pod, "daemon-set-controller", POD_TEMPLATE)?])
}

fn of_job(owner: &Job, replica: i32) -> Result<Vec<Dependent>> {
    let Some(spec) = &owner.spec else { return Ok(Vec::new()) };
    let pod = job::first_pod(owner, spec, replica);
    Ok(vec![dependent(&pod, "job-controller", POD_TEMPLATE)?])
}

fn of_cron_job(owner: &CronJob) -> Result<Vec<Dependent>> {
    let Some(spec) = owner.spec.given() else { return Ok(Vec::new()) };
    let job = cronjob::build_job(owner, spec, SCHEDULED_TIME, &TimeZone::UTC);
    Ok(vec![dependent(&job, "cronjob-controller", "spec.jobTemplate")?])
}

/// Encodes an object that the controller with this ServiceAccount builds from the workload's field at `path`.
pub(crate) fn dependent(
    object: &impl Serialize,
    service_account: &'static str,
    path: &str,
) -> Result<Dependent> {
    let object = serde_json::from_str(&kube_ctrl_json::to_string(object)?)?;
    Ok(Dependent { object, service_account, template_path: path.to_owned() })
}
