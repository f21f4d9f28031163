//! Accessors for k8s-openapi's types, in which almost every field is optional.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::LazyLock;

use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec, HorizontalPodAutoscalerStatus,
};
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job, JobSpec, JobStatus};
use k8s_openapi::api::core::v1::{
    Event, Namespace, NamespaceSpec, NamespaceStatus, Node, NodeSpec, NodeStatus, PersistentVolume,
    PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimStatus, PersistentVolumeSpec,
    PersistentVolumeStatus, Pod, PodSpec, PodStatus, Service, ServiceSpec, ServiceStatus,
};
use k8s_openapi::api::networking::v1::{Ingress, IngressSpec, IngressStatus};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube_ctrl_informer::Field;

use super::{Labels, Metadata};

/// An object's `spec` and `status`. One that is absent reads as one whose fields are all absent.
pub(crate) trait SpecAndStatus {
    type Spec;
    type Status;

    fn spec(&self) -> &Self::Spec;

    fn status(&self) -> &Self::Status;
}

macro_rules! impl_spec_and_status {
    ($($kind:ty: $spec:ty, $status:ty;)*) => {$(
        impl SpecAndStatus for $kind {
            type Spec = $spec;
            type Status = $status;

            fn spec(&self) -> &$spec {
                static EMPTY: LazyLock<$spec> = LazyLock::new(<$spec>::default);
                self.spec.given().unwrap_or(&*EMPTY)
            }

            fn status(&self) -> &$status {
                static EMPTY: LazyLock<$status> = LazyLock::new(<$status>::default);
                self.status.as_ref().unwrap_or(&*EMPTY)
            }
        }
    )*};
}

impl_spec_and_status! {
    CronJob: CronJobSpec, CronJobStatus;
    HorizontalPodAutoscaler: HorizontalPodAutoscalerSpec, HorizontalPodAutoscalerStatus;
    Ingress: IngressSpec, IngressStatus;
    Job: JobSpec, JobStatus;
    Namespace: NamespaceSpec, NamespaceStatus;
    Node: NodeSpec, NodeStatus;
    PersistentVolume: PersistentVolumeSpec, PersistentVolumeStatus;
    PersistentVolumeClaim: PersistentVolumeClaimSpec, PersistentVolumeClaimStatus;
    Pod: PodSpec, PodStatus;
    PodDisruptionBudget: PodDisruptionBudgetSpec, PodDisruptionBudgetStatus;
    Service: ServiceSpec, ServiceStatus;
}

pub(crate) trait PodExt {
    fn phase(&self) -> &str;

    /// Returns an empty name if the pod is not scheduled.
    fn node_name(&self) -> &str;

    fn ips(&self) -> Vec<IpAddr>;

    fn has_finished(&self) -> bool;

    /// Whether the pod has neither finished nor begun to terminate.
    fn is_active(&self) -> bool;
}

impl PodExt for Pod {
    fn phase(&self) -> &str {
        self.status().phase.as_deref().unwrap_or_default()
    }

    fn node_name(&self) -> &str {
        self.spec().node_name.as_deref().unwrap_or_default()
    }

    fn ips(&self) -> Vec<IpAddr> {
        self.status().pod_ips.items().iter().filter_map(|pod_ip| pod_ip.ip.parse().ok()).collect()
    }

    fn has_finished(&self) -> bool {
        matches!(self.phase(), "Succeeded" | "Failed")
    }

    fn is_active(&self) -> bool {
        !self.has_finished() && !self.is_deleting()
    }
}

pub(crate) trait ServiceExt {
    /// Whether the selector matches `labels`. An absent or empty selector matches nothing.
    fn selects(&self, labels: &Labels) -> bool;

    fn is_headless(&self) -> bool;

    fn is_load_balancer(&self) -> bool;
}

impl ServiceExt for Service {
    fn selects(&self, labels: &Labels) -> bool {
        let Some(selector) = &self.spec().selector else { return false };
        !selector.is_empty() && selector.iter().all(|(key, value)| labels.get(key) == Some(value))
    }

    fn is_headless(&self) -> bool {
        self.spec().cluster_ip.as_deref() == Some("None")
    }

    fn is_load_balancer(&self) -> bool {
        self.spec().type_.as_deref() == Some("LoadBalancer")
    }
}

pub(crate) trait EventExt {
    fn reason(&self) -> &str;

    fn message(&self) -> &str;

    /// Returns the message, or else the reason.
    fn explanation(&self) -> &str;

    fn is_warning(&self) -> bool;

    /// Returns when the Event last occurred.
    fn last_seen(&self) -> Option<Timestamp>;
}

impl EventExt for Event {
    fn reason(&self) -> &str {
        self.reason.as_deref().unwrap_or_default()
    }

    fn message(&self) -> &str {
        self.message.as_deref().unwrap_or_default()
    }

    fn explanation(&self) -> &str {
        explanation(self.message.as_deref(), self.reason.as_deref())
    }

    fn is_warning(&self) -> bool {
        self.type_.as_deref() == Some("Warning")
    }

    fn last_seen(&self) -> Option<Timestamp> {
        // The two Events APIs use different fields.
        if let Some(series) = &self.series
            && let Some(time) = &series.last_observed_time
        {
            return Some(time.0);
        }
        if let Some(time) = &self.last_timestamp {
            return Some(time.0);
        }
        match &self.event_time {
            Some(time) => Some(time.0),
            None => self.created(),
        }
    }
}

/// Returns the message of a status, or its reason if it has no message.
pub(crate) fn explanation<'a>(message: Option<&'a str>, reason: Option<&'a str>) -> &'a str {
    match message {
        Some(message) if !message.is_empty() => message,
        _ => reason.unwrap_or_default(),
    }
}

/// Returns a counter of a status, which is omitted when it is zero.
pub(crate) fn count(field: &impl Field<Value = i32>) -> usize {
    let value = field.given().copied().unwrap_or(0);
    usize::try_from(value).unwrap_or(0)
}

/// Returns one resource's quantity in a list of requests, limits or capacities.
pub(crate) fn quantity<'a>(list: Option<&'a BTreeMap<String, Quantity>>, resource: &str) -> Option<&'a str> {
    list?.get(resource).map(|quantity| quantity.0.as_str())
}

pub(crate) fn timestamp(time: Option<&Time>) -> Option<Timestamp> {
    time.map(|time| time.0)
}

/// Compares two times to the second, since most fields are no more precise. An unknown time comes before all others.
pub(crate) fn is_before(time: Option<Timestamp>, other: Option<Timestamp>) -> bool {
    time.map(Timestamp::as_second) < other.map(Timestamp::as_second)
}
