//! One type for the five kinds that keep a number of pods running.

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{PodSpec, PodTemplateSpec, ReplicationController};
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;

use super::{
    Condition, Conditions, Labels, Metadata, SelectsPods, count, format_label_selector, format_labels,
};
use crate::diagnosis::kind::{
    DAEMON_SET, DEPLOYMENT, Kind, REPLICA_SET, REPLICATION_CONTROLLER, STATEFUL_SET,
};

/// A Deployment, StatefulSet, DaemonSet, ReplicaSet or ReplicationController. A field that the kind lacks has its
/// default.
#[derive(Debug)]
pub(crate) struct Workload {
    pub(crate) kind: Kind,
    pub(crate) metadata: ObjectMeta,
    selector: String,
    /// The labels of the pod template.
    pub(crate) pod_labels: Labels,
    /// The spec of the pod template.
    pub(crate) pod_spec: PodSpec,
    pub(crate) replicas: Replicas,
    observed_generation: Option<i64>,
    conditions: Vec<Condition>,
    pub(crate) is_paused: bool,
    /// Whether the update strategy is `OnDelete`.
    pub(crate) updates_on_delete: bool,
    /// The lowest ordinal that a StatefulSet's rolling update replaces.
    pub(crate) partition: usize,
    /// The name of a StatefulSet's governing Service.
    pub(crate) service_name: Option<String>,
    /// The ControllerRevision of a StatefulSet's current template.
    pub(crate) update_revision: Option<String>,
    /// The names of a StatefulSet's `volumeClaimTemplates`.
    pub(crate) claim_templates: Vec<String>,
}

/// A workload's pod counts, which each kind reports in its own fields.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Replicas {
    pub(crate) desired: usize,
    pub(crate) existing: usize,
    pub(crate) ready: usize,
    pub(crate) updated: usize,
}

impl Workload {
    fn new(kind: Kind, metadata: ObjectMeta, template: PodTemplateSpec) -> Self {
        Self {
            kind,
            metadata,
            selector: String::new(),
            pod_labels: template.metadata.and_then(|metadata| metadata.labels).unwrap_or_default(),
            pod_spec: template.spec.unwrap_or_default(),
            replicas: Replicas::default(),
            observed_generation: None,
            conditions: Vec::new(),
            is_paused: false,
            updates_on_delete: false,
            partition: 0,
            service_name: None,
            update_revision: None,
            claim_templates: Vec::new(),
        }
    }

    /// Whether the controller has seen the last change of the spec.
    pub(crate) fn is_observed(&self) -> bool {
        self.observed_generation >= self.metadata.generation
    }

    /// Whether `spec.replicas` is zero. A DaemonSet has no such field, even if it wants no pods.
    pub(crate) fn is_scaled_to_zero(&self) -> bool {
        self.kind != DAEMON_SET && self.replicas.desired == 0
    }
}

impl Metadata for Workload {
    fn group(&self) -> &str {
        self.kind.group
    }

    fn kind(&self) -> &str {
        self.kind.name
    }

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }
}

impl SelectsPods for Workload {
    fn pod_selector(&self) -> String {
        self.selector.clone()
    }
}

impl Conditions for Workload {
    fn condition(&self, type_: &str) -> Option<Condition> {
        self.conditions.iter().find(|condition| condition.type_ == type_).cloned()
    }
}

impl From<Deployment> for Workload {
    fn from(deployment: Deployment) -> Self {
        let spec = deployment.spec.value();
        let status = deployment.status.unwrap_or_default();

        Self {
            selector: format_label_selector(&spec.selector),
            replicas: Replicas {
                desired: desired_replicas(spec.replicas),
                existing: count(&status.replicas),
                ready: count(&status.ready_replicas),
                updated: count(&status.updated_replicas),
            },
            observed_generation: status.observed_generation,
            conditions: status.conditions.items().iter().map(Condition::from).collect(),
            is_paused: spec.paused == Some(true),
            ..Self::new(DEPLOYMENT, deployment.metadata, spec.template)
        }
    }
}

impl From<StatefulSet> for Workload {
    fn from(set: StatefulSet) -> Self {
        let spec = set.spec.value();
        let status = set.status.unwrap_or_default();
        let strategy = spec.update_strategy.unwrap_or_default();
        let rolling_update = strategy.rolling_update.unwrap_or_default();
        let claims = spec.volume_claim_templates.unwrap_or_default();

        Self {
            selector: format_label_selector(&spec.selector),
            replicas: Replicas {
                desired: desired_replicas(spec.replicas),
                existing: count(&status.replicas),
                ready: count(&status.ready_replicas),
                updated: count(&status.updated_replicas),
            },
            observed_generation: status.observed_generation,
            conditions: status.conditions.items().iter().map(Condition::from).collect(),
            updates_on_delete: strategy.type_.as_deref() == Some("OnDelete"),
            partition: count(&rolling_update.partition),
            service_name: spec.service_name.filter(|name| !name.is_empty()),
            update_revision: status.update_revision,
            claim_templates: claims.iter().map(|claim| claim.name().to_owned()).collect(),
            ..Self::new(STATEFUL_SET, set.metadata, spec.template)
        }
    }
}

impl From<DaemonSet> for Workload {
    fn from(set: DaemonSet) -> Self {
        let spec = set.spec.value();
        let status = set.status.unwrap_or_default();
        let strategy = spec.update_strategy.unwrap_or_default();

        Self {
            selector: format_label_selector(&spec.selector),
            replicas: Replicas {
                desired: count(&status.desired_number_scheduled),
                existing: count(&status.current_number_scheduled),
                ready: count(&status.number_ready),
                updated: count(&status.updated_number_scheduled),
            },
            observed_generation: status.observed_generation,
            conditions: status.conditions.items().iter().map(Condition::from).collect(),
            updates_on_delete: strategy.type_.as_deref() == Some("OnDelete"),
            ..Self::new(DAEMON_SET, set.metadata, spec.template)
        }
    }
}

impl From<ReplicaSet> for Workload {
    fn from(set: ReplicaSet) -> Self {
        let spec = set.spec.value();
        let status = set.status.unwrap_or_default();

        Self {
            selector: format_label_selector(&spec.selector),
            replicas: Replicas {
                desired: desired_replicas(spec.replicas),
                existing: count(&status.replicas),
                ready: count(&status.ready_replicas),
                // This kind has no rollouts, so no pod waits for an update.
                updated: count(&status.replicas),
            },
            observed_generation: status.observed_generation,
            conditions: status.conditions.items().iter().map(Condition::from).collect(),
            ..Self::new(REPLICA_SET, set.metadata, spec.template.unwrap_or_default())
        }
    }
}

impl From<ReplicationController> for Workload {
    fn from(controller: ReplicationController) -> Self {
        let spec = controller.spec.unwrap_or_default();
        let status = controller.status.unwrap_or_default();

        Self {
            selector: spec.selector.as_ref().map_or_default(format_labels),
            replicas: Replicas {
                desired: desired_replicas(spec.replicas),
                existing: count(&status.replicas),
                ready: count(&status.ready_replicas),
                // This kind has no rollouts, so no pod waits for an update.
                updated: count(&status.replicas),
            },
            observed_generation: status.observed_generation,
            conditions: status.conditions.items().iter().map(Condition::from).collect(),
            ..Self::new(REPLICATION_CONTROLLER, controller.metadata, spec.template.unwrap_or_default())
        }
    }
}

/// Applies the API's default of one replica.
fn desired_replicas(replicas: Option<i32>) -> usize {
    count(&replicas.unwrap_or(1))
}
