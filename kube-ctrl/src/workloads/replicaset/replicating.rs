//! The common interface of ReplicaSets and ReplicationControllers.

use crate::workloads::claim::WorkloadWithSelector;
use k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::api::core::v1::{
    PodTemplateSpec, ReplicationController, ReplicationControllerCondition, ReplicationControllerStatus,
};
use kube_ctrl_informer::Field;

/// The spec fields shared by a ReplicaSet and a ReplicationController.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaSpec<'a> {
    pub(crate) replicas: usize,
    pub(crate) min_ready_seconds: i32,
    pub(crate) template: Option<&'a PodTemplateSpec>,
}

/// A ReplicaSet or ReplicationController, with its status converted to the ReplicaSet types.
pub(crate) trait ReplicaSetLike: WorkloadWithSelector + PartialEq {
    fn replica_spec(&self) -> Option<ReplicaSpec<'_>>;
    fn conditions(&self) -> Vec<ReplicaSetCondition>;
    #[must_use]
    fn with_status(&self, status: ReplicaSetStatus) -> Self;
}

fn replica_spec(
    replicas: Option<i32>,
    min_ready_seconds: Option<i32>,
    template: Option<&PodTemplateSpec>,
) -> ReplicaSpec<'_> {
    let replicas = usize::try_from(replicas.unwrap_or(1)).unwrap_or(0);
    ReplicaSpec { replicas, min_ready_seconds: min_ready_seconds.unwrap_or(0), template }
}

impl ReplicaSetLike for ReplicaSet {
    fn replica_spec(&self) -> Option<ReplicaSpec<'_>> {
        let spec = self.spec.given()?;
        Some(replica_spec(spec.replicas, spec.min_ready_seconds, spec.template.as_ref()))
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
        Some(replica_spec(spec.replicas, spec.min_ready_seconds, spec.template.as_ref()))
    }

    fn conditions(&self) -> Vec<ReplicaSetCondition> {
        let condition = self.status.iter().flat_map(|status| status.conditions.iter().flatten().cloned());
        let convert = |condition: ReplicationControllerCondition| ReplicaSetCondition {
            type_: Field::of(condition.type_),
            status: Field::of(condition.status),
            reason: condition.reason,
            message: condition.message,
            last_transition_time: condition.last_transition_time,
        };
        condition.map(convert).collect()
    }

    fn with_status(&self, status: ReplicaSetStatus) -> Self {
        let convert = |condition: ReplicaSetCondition| ReplicationControllerCondition {
            type_: condition.type_.value(),
            status: condition.status.value(),
            reason: condition.reason,
            message: condition.message,
            last_transition_time: condition.last_transition_time,
        };
        let status = ReplicationControllerStatus {
            replicas: status.replicas,
            fully_labeled_replicas: status.fully_labeled_replicas,
            ready_replicas: status.ready_replicas,
            available_replicas: status.available_replicas,
            observed_generation: status.observed_generation,
            conditions: status.conditions.map(|all| all.into_iter().map(convert).collect()),
        };
        Self { status: Some(status), ..self.clone() }
    }
}
