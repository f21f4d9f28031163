//! One type for the status conditions of all kinds. k8s-openapi has a separate type for each kind.

use k8s_openapi::api::apps::v1::{
    DaemonSetCondition, DeploymentCondition, ReplicaSetCondition, StatefulSetCondition,
};
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition};
use k8s_openapi::api::batch::v1::{Job, JobCondition};
use k8s_openapi::api::core::v1::{
    Namespace, NamespaceCondition, Node, NodeCondition, PersistentVolumeClaim,
    PersistentVolumeClaimCondition, Pod, PodCondition, ReplicationControllerCondition,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_ctrl_informer::Field;
use serde::Deserialize;

use super::SpecAndStatus;

/// A status condition. Absent strings are empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Condition {
    #[serde(rename = "type")]
    pub(crate) type_: String,
    pub(crate) status: String,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) last_transition_time: Option<Time>,
    /// Only read for custom resources, including those of Gateway API.
    pub(crate) observed_generation: Option<i64>,
}

impl Condition {
    pub(crate) fn is_true(&self) -> bool {
        self.status == "True"
    }

    /// A condition that is `Unknown` is neither true nor false.
    pub(crate) fn is_false(&self) -> bool {
        self.status == "False"
    }

    /// Returns the message, or else the reason.
    pub(crate) fn explanation(&self) -> &str {
        if self.message.is_empty() { &self.reason } else { &self.message }
    }

    /// Whether the condition is known to describe a generation of its object before `generation`.
    pub(crate) fn is_stale(&self, generation: Option<i64>) -> bool {
        match (self.observed_generation, generation) {
            (Some(observed), Some(current)) => observed < current,
            _ => false,
        }
    }
}

/// An object that has status conditions.
pub(crate) trait Conditions {
    fn condition(&self, type_: &str) -> Option<Condition>;

    /// Returns the condition of this type if it is true.
    fn true_condition(&self, type_: &str) -> Option<Condition> {
        self.condition(type_).filter(Condition::is_true)
    }

    fn is_true(&self, type_: &str) -> bool {
        self.true_condition(type_).is_some()
    }

    /// Returns the message or reason of the condition of this type, or an empty string.
    fn explain_condition(&self, type_: &str) -> String {
        self.condition(type_).unwrap_or_default().explanation().to_owned()
    }
}

macro_rules! impl_from_condition {
    ($($type:ty,)*) => {$(
        impl From<&$type> for Condition {
            fn from(condition: &$type) -> Self {
                Self {
                    type_: condition.type_.clone().value(),
                    status: condition.status.clone().value(),
                    reason: condition.reason.clone().value(),
                    message: condition.message.clone().value(),
                    last_transition_time: condition.last_transition_time.clone(),
                    observed_generation: None,
                }
            }
        }
    )*};
}

impl_from_condition! {
    DaemonSetCondition,
    DeploymentCondition,
    HorizontalPodAutoscalerCondition,
    JobCondition,
    NamespaceCondition,
    NodeCondition,
    PersistentVolumeClaimCondition,
    PodCondition,
    ReplicaSetCondition,
    ReplicationControllerCondition,
    StatefulSetCondition,
}

macro_rules! impl_conditions {
    ($($kind:ty),*) => {$(
        impl Conditions for $kind {
            fn condition(&self, type_: &str) -> Option<Condition> {
                let conditions = self.status().conditions.items();
                conditions.iter().find(|condition| condition.type_ == type_).map(Condition::from)
            }
        }
    )*};
}

impl_conditions!(HorizontalPodAutoscaler, Job, Namespace, Node, PersistentVolumeClaim, Pod);
