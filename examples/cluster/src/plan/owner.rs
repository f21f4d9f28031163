//! Decides how the pods of an owner are replaced: by its real controller, or else by copies.

use std::collections::{BTreeMap, HashSet};

use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::{ControllerRevision, ReplicaSet, StatefulSet, StatefulSetSpec};
use k8s_openapi::api::batch::v1::{Job, PodFailurePolicy};
use k8s_openapi::api::core::v1::{PodTemplateSpec, ReplicationController};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube_ctrl::internal::Workload;
use kube_ctrl_informer::Field;
use kube_ctrl_json::from_value;
use kube_sched::simulation::Objects;
use serde_json::{Value, json};

use super::object;
use super::owner_key::OwnerKey;

/// The kinds whose controllers are run.
pub(super) const KINDS: [&str; 4] =
    [ReplicaSet::KIND, ReplicationController::KIND, StatefulSet::KIND, Job::KIND];

const UNKNOWN_CONTROLLER: &str = "unknown controllers are assumed to replace their pods with copies";
const MISSING_CONTROLLER: &str =
    "controllers that are missing from the input are assumed to replace their pods with copies";
const MISSING_REVISIONS: &str =
    "ControllerRevisions are missing from the input, so pods below the partition get the new template";
const ASSUMED_EXIT_CODE: &str =
    "evicted containers are assumed to exit with code 143, for the podFailurePolicy";
const BYPASSED_SCHEDULER: &str =
    "replacement pods bypass the scheduler, because their template has a nodeName";

/// A controller of pods.
#[derive(Debug)]
pub(super) struct Owner {
    pub(super) replacement: Replacement,
    /// The reason why a cluster may replace a pod in another way than the simulation.
    pub(super) warning: Option<&'static str>,
}

/// The way in which an owner's deleted pods are replaced.
#[derive(Debug)]
pub(super) enum Replacement {
    /// The real controller runs.
    Controller {
        workload: Box<Workload>,
        /// Whether the pods that the controller wants to delete are deleted.
        may_delete: bool,
    },
    /// Each pod is replaced by a copy of itself.
    Copies,
}

impl Owner {
    /// Describes an owner that has `pod_count` pods. `object` is `None` if the input lacks it.
    pub(super) fn new(key: &OwnerKey, object: Option<Value>, pod_count: usize, objects: &Objects) -> Self {
        if key.is_per_node() {
            return Self::copying(None);
        }
        if !KINDS.contains(&key.kind.as_str()) {
            return Self::copying(Some(UNKNOWN_CONTROLLER));
        }
        let Some(object) = object else { return Self::copying(Some(MISSING_CONTROLLER)) };

        // One malformed workload must not keep the question from being answered, so it only gets a warning.
        let pod_count = i32::try_from(pod_count).unwrap_or(i32::MAX);
        Self::decode(&object, pod_count, objects).unwrap_or_else(|_| Self::copying(Some(UNKNOWN_CONTROLLER)))
    }

    fn decode(object: &Value, pod_count: i32, objects: &Objects) -> serde_json::Result<Self> {
        match object::kind(object) {
            ReplicaSet::KIND => Self::of_replica_set(from_value(object)?, pod_count),
            ReplicationController::KIND => Self::of_replication_controller(from_value(object)?, pod_count),
            StatefulSet::KIND => Self::of_stateful_set(from_value(object)?, pod_count, objects),
            Job::KIND => Self::of_job(&from_value(object)?),
            _ => Ok(Self::copying(Some(UNKNOWN_CONTROLLER))),
        }
    }

    fn of_replica_set(mut set: ReplicaSet, pod_count: i32) -> serde_json::Result<Self> {
        let spec = set.spec.given_mut();
        spec.replicas = Some(desired_replicas(&set.metadata, spec.replicas, pod_count));

        let warning = spec.template.as_ref().and_then(template_warning);
        Self::running(&object::encode(&set), &[], warning)
    }

    fn of_replication_controller(
        mut controller: ReplicationController,
        pod_count: i32,
    ) -> serde_json::Result<Self> {
        let spec = controller.spec.get_or_insert_default();
        spec.replicas = Some(desired_replicas(&controller.metadata, spec.replicas, pod_count));

        let warning = spec.template.as_ref().and_then(template_warning);
        Self::running(&object::encode(&controller), &[], warning)
    }

    fn of_stateful_set(mut set: StatefulSet, pod_count: i32, objects: &Objects) -> serde_json::Result<Self> {
        let spec = set.spec.given_mut();
        spec.replicas.get_or_insert(pod_count);

        let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
        let status = set.status.as_ref();
        let current = status.and_then(|status| status.current_revision.as_deref()).unwrap_or_default();
        let update = status.and_then(|status| status.update_revision.as_deref());
        let revisions = revisions(objects, namespace, current, update.unwrap_or_default(), &spec.template);

        let has_current_revision = revisions.iter().any(|revision| object::name(revision) == current);
        let warning = if is_stored(&set.metadata) && has_partition(spec) && !has_current_revision {
            Some(MISSING_REVISIONS)
        } else {
            template_warning(&spec.template)
        };

        let mut owner = Self::running(&object::encode(&set), &revisions, warning)?;
        if let Replacement::Controller { may_delete, .. } = &mut owner.replacement {
            // Without an update revision, every pod seems outdated, and the controller would delete them all.
            *may_delete = update.is_some();
        }
        Ok(owner)
    }

    fn of_job(job: &Job) -> serde_json::Result<Self> {
        let Some(spec) = &job.spec else { return Ok(Self::copying(Some(MISSING_CONTROLLER))) };

        let warning = if spec.pod_failure_policy.as_ref().is_some_and(depends_on_exit_code) {
            Some(ASSUMED_EXIT_CODE)
        } else {
            template_warning(&spec.template)
        };
        Self::running(&object::encode(job), &[], warning)
    }

    /// Returns an owner whose real controller runs.
    fn running(
        object: &Value,
        revisions: &[Value],
        warning: Option<&'static str>,
    ) -> serde_json::Result<Self> {
        // A Job can be managed by another controller than the built-in one.
        let Some(workload) = Workload::parse(object, revisions)? else {
            return Ok(Self::copying(Some(UNKNOWN_CONTROLLER)));
        };
        let replacement = Replacement::Controller { workload: Box::new(workload), may_delete: true };
        Ok(Self { replacement, warning })
    }

    /// Returns an owner whose pods are replaced by copies.
    fn copying(warning: Option<&'static str>) -> Self {
        Self { replacement: Replacement::Copies, warning }
    }
}

/// Returns the ReplicaSets of the Deployments that are rolling out, which have more than one with replicas.
pub(super) fn rolling_replica_sets(objects: &Objects) -> HashSet<OwnerKey> {
    let mut by_deployment = BTreeMap::<String, Vec<OwnerKey>>::new();
    for object in objects.of_kind(ReplicaSet::KIND, "") {
        // The pods of a malformed ReplicaSet get a warning of their own in `Owner::new`.
        let Ok(set) = from_value::<ReplicaSet>(&object) else { continue };
        if set.spec.given().is_some_and(|spec| spec.replicas == Some(0)) {
            continue;
        }

        let key = OwnerKey::of_workload(&object);
        for owner in set.metadata.owner_references.items() {
            let deployment = format!("{}/{}", key.namespace, owner.name);
            by_deployment.entry(deployment).or_default().push(key.clone());
        }
    }
    by_deployment.into_values().filter(|sets| sets.len() > 1).flatten().collect()
}

fn is_stored(metadata: &ObjectMeta) -> bool {
    metadata.resource_version.as_deref().is_some_and(|version| !version.is_empty())
}

/// Returns the number of pods that a ReplicaSet or ReplicationController is to keep.
///
/// One from a manifest has only the pods that older ones lack, so it keeps that number, whatever its spec says.
fn desired_replicas(metadata: &ObjectMeta, replicas: Option<i32>, pod_count: i32) -> i32 {
    match replicas {
        Some(replicas) if is_stored(metadata) => replicas,
        _ => pod_count,
    }
}

/// Returns the ControllerRevisions that a StatefulSet's status names as `current` and `update`, in this order.
fn revisions(
    objects: &Objects,
    namespace: &str,
    current: &str,
    update: &str,
    template: &PodTemplateSpec,
) -> Vec<Value> {
    let mut revisions = Vec::new();
    if current != update
        && let Some(revision) = objects.get(ControllerRevision::KIND, namespace, current)
    {
        revisions.push(revision);
    }

    // The update revision holds the set's own template, so the input need not have it.
    if !update.is_empty() {
        let stored = objects.get(ControllerRevision::KIND, namespace, update);
        revisions.push(stored.unwrap_or_else(|| newest_revision(update, template)));
    }
    revisions
}

/// Builds a ControllerRevision of `template` that is newer than all others.
fn newest_revision(name: &str, template: &PodTemplateSpec) -> Value {
    let patch = json!({"spec": {"template": object::encode(template)}});
    object::encode(&ControllerRevision {
        metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
        revision: Field::of(i64::from(i32::MAX)),
        data: Field::of(RawExtension(patch)),
    })
}

fn has_partition(spec: &StatefulSetSpec) -> bool {
    let rolling_update = spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    rolling_update.and_then(|update| update.partition).is_some_and(|partition| partition > 0)
}

/// Returns whether the exit code of an evicted pod can decide which rule applies to it.
fn depends_on_exit_code(policy: &PodFailurePolicy) -> bool {
    for rule in &policy.rules {
        // An evicted pod matches the first rule for `DisruptionTarget`, so only the rules before it matter.
        if rule.on_pod_conditions.items().iter().any(|condition| condition.type_ == "DisruptionTarget") {
            return false;
        }
        if rule.on_exit_codes.is_some() {
            return true;
        }
    }
    false
}

fn template_warning(template: &PodTemplateSpec) -> Option<&'static str> {
    match template.spec.as_ref()?.node_name.as_deref() {
        None | Some("") => None,
        Some(_) => Some(BYPASSED_SCHEDULER),
    }
}
