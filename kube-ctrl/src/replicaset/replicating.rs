//! The kinds that want a number of pods of one template.

use crate::claim::Owner;
use k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::api::core::v1::{
    PodTemplateSpec, ReplicationController, ReplicationControllerCondition, ReplicationControllerStatus,
};
use kube_ctrl_informer::Field;

/// What a set wants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted<'a> {
    pub(crate) replicas: usize,
    pub(crate) min_ready_seconds: i32,
    pub(crate) template: Option<&'a PodTemplateSpec>,
}

/// A set of pods that are all alike, and its status in the words of a ReplicaSet.
pub(crate) trait Replicating: Owner {
    fn wanted(&self) -> Option<Wanted<'_>>;
    fn conditions(&self) -> Vec<ReplicaSetCondition>;
    #[must_use]
    fn with_status(&self, status: ReplicaSetStatus) -> Self;
}

fn wanted(replicas: Option<i32>, ready: Option<i32>, template: Option<&PodTemplateSpec>) -> Wanted<'_> {
    let replicas = usize::try_from(replicas.unwrap_or(1)).unwrap_or(0);
    Wanted { replicas, min_ready_seconds: ready.unwrap_or(0), template }
}

impl Replicating for ReplicaSet {
    fn wanted(&self) -> Option<Wanted<'_>> {
        let spec = self.spec.given()?;
        Some(wanted(spec.replicas, spec.min_ready_seconds, spec.template.as_ref()))
    }

    fn conditions(&self) -> Vec<ReplicaSetCondition> {
        self.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default()
    }

    fn with_status(&self, status: ReplicaSetStatus) -> Self {
        Self { status: Some(status), ..self.clone() }
    }
}

impl Replicating for ReplicationController {
    fn wanted(&self) -> Option<Wanted<'_>> {
        let spec = self.spec.as_ref()?;
        Some(wanted(spec.replicas, spec.min_ready_seconds, spec.template.as_ref()))
    }

    fn conditions(&self) -> Vec<ReplicaSetCondition> {
        let known = self.status.iter().flat_map(|status| status.conditions.iter().flatten().cloned());
        let same = |known: ReplicationControllerCondition| ReplicaSetCondition {
            type_: Field::of(known.type_),
            status: Field::of(known.status),
            reason: known.reason,
            message: known.message,
            last_transition_time: known.last_transition_time,
        };
        known.map(same).collect()
    }

    fn with_status(&self, status: ReplicaSetStatus) -> Self {
        let same = |known: ReplicaSetCondition| ReplicationControllerCondition {
            type_: known.type_.value(),
            status: known.status.value(),
            reason: known.reason,
            message: known.message,
            last_transition_time: known.last_transition_time,
        };
        let status = ReplicationControllerStatus {
            replicas: status.replicas,
            fully_labeled_replicas: status.fully_labeled_replicas,
            ready_replicas: status.ready_replicas,
            available_replicas: status.available_replicas,
            observed_generation: status.observed_generation,
            conditions: status.conditions.map(|all| all.into_iter().map(same).collect()),
        };
        Self { status: Some(status), ..self.clone() }
    }
}
