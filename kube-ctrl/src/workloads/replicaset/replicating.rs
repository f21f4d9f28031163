//! The common interface of ReplicaSets and ReplicationControllers.

use crate::workloads::claim::WorkloadWithSelector;
use k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::api::core::v1::{
    PodTemplateSpec, ReplicationController, ReplicationControllerCondition, ReplicationControllerStatus,
};
use kube_ctrl_informer::Field;

/// A ReplicaSet or ReplicationController, with its status converted to the ReplicaSet types.
pub(crate) trait ReplicaSetLike: WorkloadWithSelector + PartialEq {
    /// Returns the spec with its defaults applied, or `None` if the object has no spec.
    fn replica_spec(&self) -> Option<ReplicaSpec<'_>>;

    /// Returns the conditions of the current status.
    fn conditions(&self) -> Vec<ReplicaSetCondition>;

    /// Returns a copy with this status. A ReplicationController drops `terminatingReplicas`, which it lacks.
    #[must_use]
    fn with_status(&self, status: ReplicaSetStatus) -> Self;
}

/// The spec fields shared by a ReplicaSet and a ReplicationController.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaSpec<'a> {
    pub(crate) replicas: usize,
    pub(crate) min_ready_seconds: i32,
    pub(crate) template: Option<&'a PodTemplateSpec>,
}

impl<'a> ReplicaSpec<'a> {
    fn with_defaults(
        replicas: Option<i32>,
        min_ready_seconds: Option<i32>,
        template: Option<&'a PodTemplateSpec>,
    ) -> Self {
        Self {
            replicas: usize::try_from(replicas.unwrap_or(1)).unwrap_or(0),
            min_ready_seconds: min_ready_seconds.unwrap_or(0),
            template,
        }
    }
}

impl ReplicaSetLike for ReplicaSet {
    fn replica_spec(&self) -> Option<ReplicaSpec<'_>> {
        let spec = self.spec.given()?;
        Some(ReplicaSpec::with_defaults(spec.replicas, spec.min_ready_seconds, spec.template.as_ref()))
    }

    fn conditions(&self) -> Vec<ReplicaSetCondition> {
        self.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default()
    }

    fn with_status(&self, status: ReplicaSetStatus) -> Self {
        Self { status: Some(status), ..self.clone() }
    }
}

impl ReplicaSetLike for ReplicationController {
    fn replica_spec(&self) -> Option<ReplicaSpec<'_>> {
        let spec = self.spec.as_ref()?;
        Some(ReplicaSpec::with_defaults(spec.replicas, spec.min_ready_seconds, spec.template.as_ref()))
    }

    fn conditions(&self) -> Vec<ReplicaSetCondition> {
        let Some(status) = &self.status else { return Vec::new() };
        status.conditions.iter().flatten().cloned().map(into_replica_set_condition).collect()
    }

    fn with_status(&self, status: ReplicaSetStatus) -> Self {
        let conditions = status
            .conditions
            .map(|conditions| conditions.into_iter().map(from_replica_set_condition).collect());
        let status = ReplicationControllerStatus {
            replicas: status.replicas,
            fully_labeled_replicas: status.fully_labeled_replicas,
            ready_replicas: status.ready_replicas,
            available_replicas: status.available_replicas,
            observed_generation: status.observed_generation,
            conditions,
        };
        Self { status: Some(status), ..self.clone() }
    }
}

fn into_replica_set_condition(condition: ReplicationControllerCondition) -> ReplicaSetCondition {
    ReplicaSetCondition {
        type_: Field::of(condition.type_),
        status: Field::of(condition.status),
        reason: condition.reason,
        message: condition.message,
        last_transition_time: condition.last_transition_time,
    }
}

fn from_replica_set_condition(condition: ReplicaSetCondition) -> ReplicationControllerCondition {
    ReplicationControllerCondition {
        type_: condition.type_.value(),
        status: condition.status.value(),
        reason: condition.reason,
        message: condition.message,
        last_transition_time: condition.last_transition_time,
    }
}
