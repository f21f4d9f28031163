//! Computes the desired replica count for each HPA metric, and selects the highest.

use super::metrics::MetricReading;
use super::quantity::{format_milli, parse_milli};
use super::replicas::{self, PerPodMetricTarget, PodMetricUsage, ScalingTolerance};
use super::{AutoscalingConfig, ScaleTarget};
use crate::objects::pods::Pod;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, ExternalMetricStatus, HPAScalingRules, HorizontalPodAutoscalerSpec,
    MetricSpec, MetricStatus, MetricTarget, MetricValueStatus, ObjectMetricStatus, PodsMetricStatus,
    ResourceMetricStatus,
};
use std::sync::Arc;

const INVALID_SOURCE_TYPE: &str = "InvalidMetricSourceType";

/// The replica count proposed by one metric, with that metric's status.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ReplicaProposal {
    pub(super) replicas: i32,
    /// A description of the metric for Events and conditions.
    pub(super) metric: String,
    pub(super) status: MetricStatus,
}

/// A failure to compute a replica count from a metric.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MetricFailure {
    pub(super) reason: &'static str,
    /// The message of the `ScalingActive` condition.
    pub(super) message: String,
    /// The reason of the warning Event, whose message is `cause`.
    pub(super) event_reason: &'static str,
    pub(super) cause: String,
    /// The text that precedes `cause` in the `FailedComputeMetricsReplicas` Event, or `None` if the target's selector
    /// is at fault, not a metric.
    pub(super) summary_prefix: Option<String>,
}

pub(super) type ReplicaProposalResult = Result<ReplicaProposal, MetricFailure>;

impl MetricFailure {
    /// Whether the HPA's spec names a type of metric that does not exist.
    pub(super) fn is_invalid_source_type(&self) -> bool {
        self.reason == INVALID_SOURCE_TYPE
    }

    pub(super) fn new(reason: &'static str, message: String, cause: String) -> Self {
        Self { reason, message, event_reason: reason, cause, summary_prefix: None }
    }
}

fn tolerance(spec: &HorizontalPodAutoscalerSpec, default: f64) -> ScalingTolerance {
    let behavior = spec.behavior.as_ref();
    let configured = |rules: Option<&HPAScalingRules>| {
        let configured = rules.and_then(|rules| rules.tolerance.as_ref()).and_then(parse_milli);
        configured.map_or(default, |configured| configured as f64 / 1000.0)
    };
    ScalingTolerance {
        up: configured(behavior.and_then(|behavior| behavior.scale_up.as_ref())),
        down: configured(behavior.and_then(|behavior| behavior.scale_down.as_ref())),
    }
}

/// The proposed replicas, a description of the metric, and its current value.
type ReplicaCalculation = (i32, String, MetricValueStatus);

/// Computes replica counts from metrics, given the target's pods and the tolerance.
struct ReplicaCalculator<'a> {
    target: &'a ScaleTarget,
    pods: &'a [Arc<Pod>],
    tolerance: ScalingTolerance,
    config: &'a AutoscalingConfig,
    now: Timestamp,
}

/// Computes the desired replica count for one metric from its fetched values.
pub(super) fn propose(
    spec: &HorizontalPodAutoscalerSpec,
    metric: &MetricSpec,
    reading: Result<MetricReading, String>,
    target: &ScaleTarget,
    pods: &[Arc<Pod>],
    (config, now): (&AutoscalingConfig, Timestamp),
) -> ReplicaProposalResult {
    let calculator =
        ReplicaCalculator { target, pods, tolerance: tolerance(spec, config.tolerance), config, now };
    let found = reading.and_then(|reading| calculator.calculate(metric, &reading));
    let (replicas, name, current) = found.map_err(|why| {
        let why = format!("{}{why}", resource_error_prefix(metric));
        let message = format!("the HPA was unable to compute the replica count: {why}");
        MetricFailure {
            summary_prefix: Some(summary_prefix(metric)),
            ..MetricFailure::new(failure_reason(metric), message, why)
        }
    })?;
    Ok(ReplicaProposal { replicas, metric: name, status: metric_status(metric, current) })
}

/// Returns the error prefix for a resource metric, such as `failed to get cpu utilization: `.
fn resource_error_prefix(metric: &MetricSpec) -> String {
    let resource = metric.resource.as_ref();
    let container = metric.container_resource.as_ref();
    let of_pod = resource.map(|resource| (&resource.name, &resource.target));
    let (name, target) = match of_pod.or(container.map(|resource| (&resource.name, &resource.target))) {
        Some(found) => found,
        None => return String::new(),
    };
    match (&target.average_value, target.average_utilization) {
        (Some(_), _) => format!("failed to get {name} usage: "),
        (None, Some(_)) => format!("failed to get {name} utilization: "),
        (None, None) => String::new(),
    }
}

fn summary_prefix(metric: &MetricSpec) -> String {
    let of_resource = metric.resource.as_ref().map(|resource| format!("{} resource", resource.name));
    let of_container = || Some(format!("{} container", metric.container_resource.as_ref()?.container));
    let external = || Some(format!("{} external", metric.external.as_ref()?.metric.name));
    let what = of_resource.or_else(of_container).or_else(external);
    format!("failed to get {} metric value: ", what.unwrap_or_else(|| metric.type_.to_lowercase()))
}

fn failure_reason(metric: &MetricSpec) -> &'static str {
    match metric.type_.as_str() {
        "Object" => "FailedGetObjectMetric",
        "Pods" => "FailedGetPodsMetric",
        "Resource" => "FailedGetResourceMetric",
        "ContainerResource" => "FailedGetContainerResourceMetric",
        "External" => "FailedGetExternalMetric",
        _ => INVALID_SOURCE_TYPE,
    }
}

/// Returns `currentMetrics`. Clients pair it with `spec.metrics` by position, so a failed metric has an empty entry.
pub(super) fn metric_statuses(proposals: &[ReplicaProposalResult]) -> Option<Vec<MetricStatus>> {
    let status = |proposal: &ReplicaProposalResult| match proposal {
        Ok(proposal) => Some(proposal.status.clone()),
        Err(failure) => failure.summary_prefix.is_some().then(MetricStatus::default),
    };
    let statuses: Vec<_> = proposals.iter().filter_map(status).collect();
    (!statuses.is_empty()).then_some(statuses)
}

fn metric_status(metric: &MetricSpec, current: MetricValueStatus) -> MetricStatus {
    let one = || current.clone();
    MetricStatus {
        type_: metric.type_.clone(),
        resource: metric
            .resource
            .as_ref()
            .map(|r| ResourceMetricStatus { name: r.name.clone(), current: one() }),
        container_resource: metric.container_resource.as_ref().map(|r| ContainerResourceMetricStatus {
            container: r.container.clone(),
            name: r.name.clone(),
            current: one(),
        }),
        pods: metric.pods.as_ref().map(|p| PodsMetricStatus { metric: p.metric.clone(), current: one() }),
        object: metric.object.as_ref().map(|o| ObjectMetricStatus {
            described_object: o.described_object.clone(),
            metric: o.metric.clone(),
            current: one(),
        }),
        external: metric
            .external
            .as_ref()
            .map(|e| ExternalMetricStatus { metric: e.metric.clone(), current: one() }),
    }
}

impl ReplicaCalculator<'_> {
    fn calculate(&self, metric: &MetricSpec, reading: &MetricReading) -> Result<ReplicaCalculation, String> {
        if let Some(resource) = &metric.resource {
            return self.replicas_for_resource(&resource.target, &resource.name, None, reading);
        }
        if let Some(resource) = &metric.container_resource {
            return self.replicas_for_resource(
                &resource.target,
                &resource.name,
                Some(&resource.container),
                reading,
            );
        }
        if let Some(pods) = &metric.pods {
            let goal = PerPodMetricTarget::Average(target_average_value(&pods.target)?);
            let (replicas, usage) = self.replicas_for_pods(&goal, false, reading)?;
            return Ok((
                replicas,
                format!("pods metric {}", pods.metric.name),
                self.value_status(usage, false),
            ));
        }
        if let Some(object) = &metric.object {
            let name = format!("{} metric {}", object.described_object.kind, object.metric.name);
            // An object metric may have both values, and its type selects one.
            let mut target = object.target.clone();
            target.value.take_if(|_| target.type_ != "Value");
            target.average_value.take_if(|_| target.type_ != "AverageValue");
            return self.replicas_for_total(&target, name, reading);
        }
        match &metric.external {
            Some(external) => self.replicas_for_total(
                &external.target,
                format!("external metric {}", external.metric.name),
                reading,
            ),
            None => Err(format!("unknown metric source type {:?}", metric.type_)),
        }
    }

    fn replicas_for_pods(
        &self,
        goal: &PerPodMetricTarget,
        cpu_config: bool,
        reading: &MetricReading,
    ) -> Result<(i32, PodMetricUsage), String> {
        let MetricReading::Pods(samples) = reading else { return Err("no pod metrics".into()) };
        let cpu_config = cpu_config.then_some(self.config);
        replicas::for_pod_samples(
            self.pods,
            samples,
            (goal, cpu_config),
            (self.target.spec_replicas, self.tolerance),
            self.now,
        )
    }

    fn value_status(&self, usage: PodMetricUsage, binary: bool) -> MetricValueStatus {
        let average = Some(format_milli(usage.average, binary));
        MetricValueStatus { average_value: average, average_utilization: usage.utilization, value: None }
    }

    fn replicas_for_resource(
        &self,
        target: &MetricTarget,
        name: &str,
        container: Option<&str>,
        reading: &MetricReading,
    ) -> Result<ReplicaCalculation, String> {
        let (goal, description) = match (&target.average_value, target.average_utilization) {
            (Some(_), _) => {
                (PerPodMetricTarget::Average(target_average_value(target)?), format!("{name} resource"))
            }
            (None, Some(percent)) => {
                let what = if container.is_some() { "container resource" } else { "resource" };
                let description = format!("{name} {what} utilization (percentage of request)");
                (
                    PerPodMetricTarget::Utilization(percent, replicas::requests(self.pods, name, container)),
                    description,
                )
            }
            (None, None) => {
                return Err("invalid resource metric source: neither an average utilization target nor an average value (usage) target was set".into());
            }
        };
        let (replicas, usage) = self.replicas_for_pods(&goal, name == "cpu", reading)?;
        Ok((replicas, description, self.value_status(usage, name == "memory")))
    }

    fn replicas_for_total(
        &self,
        target: &MetricTarget,
        name: String,
        reading: &MetricReading,
    ) -> Result<ReplicaCalculation, String> {
        let MetricReading::Total(value) = reading else {
            return Err("the metric is not a single value".into());
        };
        if let Some(goal) = target.value.as_ref().and_then(parse_milli).filter(|goal| *goal > 0) {
            let replicas = replicas::for_value_target(
                self.pods,
                *value,
                goal,
                self.target.spec_replicas,
                self.tolerance,
            )?;
            let value = Some(format_milli(*value, false));
            return Ok((replicas, name, MetricValueStatus { value, ..MetricValueStatus::default() }));
        }
        let goal = target_average_value(target)?;
        let actual = self.target.status_replicas;
        let replicas = replicas::for_average_value_target(*value, goal, actual, self.tolerance);
        let pod_count = i64::from(actual.max(1));
        let average_value = Some(format_milli(value.saturating_add(pod_count - 1) / pod_count, false));
        Ok((replicas, name, MetricValueStatus { average_value, ..MetricValueStatus::default() }))
    }
}

fn target_average_value(target: &MetricTarget) -> Result<i64, String> {
    let goal = target.average_value.as_ref().and_then(parse_milli).filter(|goal| *goal > 0);
    goal.ok_or_else(|| "neither a value target nor an average value target was set".into())
}

/// Returns the highest replica count of all metrics, and its metric. If some metrics failed, the others may
/// not scale down; the first failure is then returned with the number of failures.
pub(super) fn highest_proposal(
    proposals: &[ReplicaProposalResult],
    current: i32,
) -> Result<(i32, &str), (&MetricFailure, usize)> {
    // As upstream, a tie goes to the first metric, or to the last if they propose zero.
    let highest = proposals
        .iter()
        .flatten()
        .reduce(|best, next| if best.replicas == 0 || next.replicas > best.replicas { next } else { best });
    let mut failures = proposals.iter().filter_map(|proposal| proposal.as_ref().err()).peekable();
    match (highest, failures.peek().copied()) {
        (Some(highest), None) => Ok((highest.replicas, &highest.metric)),
        (Some(highest), Some(_)) if highest.replicas >= current => Ok((highest.replicas, &highest.metric)),
        (_, Some(failure)) => Err((failure, failures.count())),
        (None, None) => Ok((current, "")),
    }
}
