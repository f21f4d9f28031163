//! Diagnoses a HorizontalPodAutoscaler.

use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, MetricSpec};
use k8s_openapi::api::core::v1::Pod;
use kube_ctrl_informer::Field;

use super::container::Role;
use super::kind::{DEPLOYMENT, Kind, REPLICA_SET, STATEFUL_SET};
use super::object::{
    Condition, Conditions, Metadata, PodExt, SpecAndStatus, Workload, api_group, quantity, timestamp,
};
use super::{Container, Finding, Observed, Severity};

/// The time for which new pods may have no metrics.
const METRICS_DELAY_SECONDS: i64 = 120;

pub(super) fn diagnose(autoscaler: &HorizontalPodAutoscaler, observed: &Observed) -> Finding {
    if let Some(able) = autoscaler.condition("AbleToScale")
        && able.is_false()
    {
        return Finding::error("its target cannot be scaled")
            .detail(able.explanation())
            .remedy("Check the apiVersion, kind and name in scaleTargetRef.");
    }
    if let Some(finding) = missing_request(autoscaler, observed) {
        return finding;
    }

    let active = autoscaler.condition("ScalingActive").unwrap_or_default();
    let is_at_maximum = autoscaler
        .true_condition("ScalingLimited")
        .is_some_and(|limited| limited.reason == "TooManyReplicas");

    match active.status.as_str() {
        "True" if is_at_maximum => Finding::info("the load asks for more pods than maxReplicas"),
        "True" => Finding::ok("the autoscaler is active"),
        "False" if active.reason == "ScalingDisabled" => {
            Finding::info("its target is scaled to zero, which turns autoscaling off")
        }
        "False" => missing_metrics(&active, observed),
        _ => Finding::info("the autoscaler has not computed a replica count yet"),
    }
}

/// Returns a warning if the workload has an autoscaler that does not work.
pub(super) fn of_workload(workload: &Workload, observed: &Observed) -> Option<Finding> {
    let Some(autoscalers) = observed.list::<HorizontalPodAutoscaler>(workload.namespace()) else {
        return Some(Finding::unreadable("HorizontalPodAutoscalers"));
    };
    let autoscaler = autoscalers.into_iter().find(|autoscaler| {
        let target = &autoscaler.spec().scale_target_ref;
        target.kind == workload.kind.name && target.name == workload.name()
    })?;

    let cause = diagnose(autoscaler, observed);
    if cause.severity < Severity::Warning {
        return None;
    }
    Some(cause.causing("autoscaling fails").with_severity(Severity::Warning).about(autoscaler.link()))
}

/// Returns the workload that an autoscaler scales, if it is of a built-in kind and can be read.
pub(super) fn target<'o>(
    autoscaler: &HorizontalPodAutoscaler,
    observed: &'o Observed,
) -> Option<&'o Workload> {
    let target = &autoscaler.spec().scale_target_ref;
    let group = api_group(target.api_version.as_deref().unwrap_or_default());

    match Kind::find(group, &target.kind) {
        Some(kind @ (DEPLOYMENT | STATEFUL_SET | REPLICA_SET)) => {
            observed.get_object(kind, autoscaler.namespace(), &target.name).found()?.as_workload()
        }
        _ => None,
    }
}

/// Explains a `ScalingActive` condition that is false.
fn missing_metrics(active: &Condition, observed: &Observed) -> Finding {
    let message = active.explanation();
    let age = observed.age(timestamp(active.last_transition_time.as_ref()));
    let is_new = age.is_some_and(|age| age < METRICS_DELAY_SECONDS);
    let awaits_metrics =
        message.contains("no metrics returned") || message.contains("did not receive metrics");

    let severity = if is_new && awaits_metrics { Severity::Info } else { Severity::Warning };
    Finding::new(severity, "no replica count can be computed")
        .detail(message.trim_start_matches("the HPA was unable to compute the replica count:"))
        .remedy("Check that the cluster serves this metric. CPU and memory need metrics-server.")
}

/// Finds a container that lacks the request against which its utilization is measured.
fn missing_request(autoscaler: &HorizontalPodAutoscaler, observed: &Observed) -> Option<Finding> {
    // A pod is read instead of the template, because admission adds requests and containers.
    let workload = target(autoscaler, observed)?;
    let pod = observed.pods_of(workload)?.into_iter().find(|pod| pod.is_active())?;
    let containers = Container::all(pod);

    for metric in autoscaler.spec().metrics.items().iter().filter_map(Utilization::of) {
        let resource = metric.resource;
        for container in &containers {
            if metric.measures(container) && container.request(resource).is_none() {
                let text = format!(
                    "{} has no {resource} request, so its utilization is undefined",
                    container.title()
                );
                let remedy = "Give every container a request, or use a target of type AverageValue.";
                return Some(Finding::error(text).remedy(remedy));
            }
        }
    }
    None
}

/// A metric whose target is a percentage of a request.
struct Utilization<'a> {
    resource: &'a str,
    /// The container that is measured, or `None` for the whole pod.
    container: Option<&'a str>,
}

impl<'a> Utilization<'a> {
    fn of(metric: &'a MetricSpec) -> Option<Self> {
        if let Some(source) = &metric.resource
            && source.target.type_ == "Utilization"
        {
            return Some(Self { resource: &source.name, container: None });
        }
        if let Some(source) = &metric.container_resource
            && source.target.type_ == "Utilization"
        {
            return Some(Self { resource: &source.name, container: Some(source.container.as_str()) });
        }
        None
    }

    /// Whether the percentage is relative to this container's request.
    fn measures(&self, container: &Container<'_>) -> bool {
        if let Some(name) = self.container {
            return container.name() == name;
        }

        // A pod-level request takes the place of those of the containers.
        matches!(container.role, Role::App | Role::Sidecar)
            && pod_request(container.pod, self.resource).is_none()
    }
}

fn pod_request<'a>(pod: &'a Pod, resource: &str) -> Option<&'a str> {
    quantity(pod.spec().resources.as_ref()?.requests.as_ref(), resource)
}
