//! What one metric asks for, and what they ask for together.

use super::metrics::Reading;
use super::quantity::{milli, of_milli};
use super::replicas::{self, Goal, Tolerance, Usage};
use super::{AutoscalingConfig, Target};
use crate::pods::Pod;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, ExternalMetricStatus, HPAScalingRules, HorizontalPodAutoscalerSpec,
    MetricSpec, MetricStatus, MetricTarget, MetricValueStatus, ObjectMetricStatus, PodsMetricStatus,
    ResourceMetricStatus,
};
use std::sync::Arc;

/// What a metric asks for.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Proposal {
    pub(super) replicas: i32,
    /// The metric in the words of events.
    pub(super) metric: String,
    pub(super) status: MetricStatus,
}

/// Why a metric asks for nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) reason: &'static str,
    /// What the condition says.
    pub(super) message: String,
    /// The reason of the event, and what it says.
    pub(super) event: &'static str,
    pub(super) cause: String,
    /// What a summary of all metrics says before that.
    pub(super) about: String,
}

pub(super) type Proposed = Result<Proposal, Refusal>;

impl Refusal {
    pub(super) fn of(reason: &'static str, message: String, cause: String) -> Self {
        Self { reason, message, event: reason, cause, about: String::new() }
    }
}

fn tolerance(spec: &HorizontalPodAutoscalerSpec, usual: f64) -> Tolerance {
    let behavior = spec.behavior.as_ref();
    let given = |rules: Option<&HPAScalingRules>| {
        let given = rules.and_then(|rules| rules.tolerance.as_ref()).and_then(milli);
        given.map_or(usual, |given| given as f64 / 1000.0)
    };
    Tolerance {
        up: given(behavior.and_then(|behavior| behavior.scale_up.as_ref())),
        down: given(behavior.and_then(|behavior| behavior.scale_down.as_ref())),
    }
}

/// The replicas, the metric in words, and its value.
type Found = (i32, String, MetricValueStatus);

/// A metric with what there is to reckon with.
struct Reckoning<'a> {
    target: &'a Target,
    pods: &'a [Arc<Pod>],
    tolerance: Tolerance,
    config: &'a AutoscalingConfig,
    now: Timestamp,
}

/// What a metric asks for, given what was measured.
pub(super) fn propose(
    spec: &HorizontalPodAutoscalerSpec,
    metric: &MetricSpec,
    reading: Result<Reading, String>,
    target: &Target,
    pods: &[Arc<Pod>],
    (config, now): (&AutoscalingConfig, Timestamp),
) -> Proposed {
    let reckoning = Reckoning { target, pods, tolerance: tolerance(spec, config.tolerance), config, now };
    let found = reading.and_then(|reading| reckoning.replicas(metric, &reading));
    let (replicas, name, current) = found.map_err(|why| {
        let why = format!("{}{why}", failed(metric));
        let message = format!("the HPA was unable to compute the replica count: {why}");
        Refusal { about: about(metric), ..Refusal::of(reason(metric), message, why) }
    })?;
    Ok(Proposal { replicas, metric: name, status: status(metric, current) })
}

/// What could not be had of a resource, as the first words of the reason.
fn failed(metric: &MetricSpec) -> String {
    let (resource, container) = (metric.resource.as_ref(), metric.container_resource.as_ref());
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

fn about(metric: &MetricSpec) -> String {
    let of_resource = metric.resource.as_ref().map(|resource| format!("{} resource", resource.name));
    let of_container = || Some(format!("{} container", metric.container_resource.as_ref()?.container));
    let external = || Some(format!("{} external", metric.external.as_ref()?.metric.name));
    let what = of_resource.or_else(of_container).or_else(external);
    format!("failed to get {} metric value: ", what.unwrap_or_else(|| metric.type_.to_lowercase()))
}

fn reason(metric: &MetricSpec) -> &'static str {
    match metric.type_.as_str() {
        "Object" => "FailedGetObjectMetric",
        "Pods" => "FailedGetPodsMetric",
        "Resource" => "FailedGetResourceMetric",
        "ContainerResource" => "FailedGetContainerResourceMetric",
        "External" => "FailedGetExternalMetric",
        _ => "InvalidMetricSourceType",
    }
}

fn status(metric: &MetricSpec, current: MetricValueStatus) -> MetricStatus {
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

impl Reckoning<'_> {
    fn replicas(&self, metric: &MetricSpec, reading: &Reading) -> Result<Found, String> {
        if let Some(resource) = &metric.resource {
            return self.resource(&resource.target, &resource.name, None, reading);
        }
        if let Some(resource) = &metric.container_resource {
            return self.resource(&resource.target, &resource.name, Some(&resource.container), reading);
        }
        if let Some(pods) = &metric.pods {
            let goal = Goal::Average(average(&pods.target)?);
            let (replicas, usage) = self.of_pods(&goal, false, reading)?;
            return Ok((replicas, format!("pods metric {}", pods.metric.name), self.value(usage, false)));
        }
        if let Some(object) = &metric.object {
            let name = format!("{} metric {}", object.described_object.kind, object.metric.name);
            return self.total(&object.target, name, reading);
        }
        match &metric.external {
            Some(external) => {
                self.total(&external.target, format!("external metric {}", external.metric.name), reading)
            }
            None => Err(format!("unknown metric source type {:?}", metric.type_)),
        }
    }

    fn of_pods(&self, goal: &Goal, of_cpu: bool, reading: &Reading) -> Result<(i32, Usage), String> {
        let Reading::Pods(samples) = reading else { return Err("no pod metrics".into()) };
        let of_cpu = of_cpu.then_some(self.config);
        replicas::of_pods(self.pods, samples, (goal, of_cpu), (self.target.wanted, self.tolerance), self.now)
    }

    fn value(&self, usage: Usage, binary: bool) -> MetricValueStatus {
        let average = Some(of_milli(usage.average, binary));
        MetricValueStatus { average_value: average, average_utilization: usage.utilization, value: None }
    }

    fn resource(
        &self,
        target: &MetricTarget,
        name: &str,
        container: Option<&str>,
        reading: &Reading,
    ) -> Result<Found, String> {
        let (goal, words) = match (&target.average_value, target.average_utilization) {
            (Some(_), _) => (Goal::Average(average(target)?), format!("{name} resource")),
            (None, Some(percent)) => {
                let what = if container.is_some() { "container resource" } else { "resource" };
                let words = format!("{name} {what} utilization (percentage of request)");
                (Goal::Utilization(percent, replicas::requests(self.pods, name, container)?), words)
            }
            (None, None) => {
                return Err("invalid resource metric source: neither an average utilization target nor an average value (usage) target was set".into());
            }
        };
        let (replicas, usage) = self.of_pods(&goal, name == "cpu", reading)?;
        Ok((replicas, words, self.value(usage, name == "memory")))
    }

    fn total(&self, target: &MetricTarget, name: String, reading: &Reading) -> Result<Found, String> {
        let Reading::Total(value) = reading else { return Err("the metric is not a single value".into()) };
        if let Some(goal) = target.value.as_ref().and_then(milli).filter(|goal| *goal > 0) {
            let replicas = replicas::of_total(self.pods, *value, goal, self.target.wanted, self.tolerance);
            let value = Some(of_milli(*value, false));
            return Ok((replicas, name, MetricValueStatus { value, ..MetricValueStatus::default() }));
        }
        let (goal, actual) = (average(target)?, self.target.actual);
        let replicas = replicas::of_share(*value, goal, actual, self.tolerance);
        let share = i64::from(actual.max(1));
        let average_value = Some(of_milli(value.saturating_add(share - 1) / share, false));
        Ok((replicas, name, MetricValueStatus { average_value, ..MetricValueStatus::default() }))
    }
}

fn average(target: &MetricTarget) -> Result<i64, String> {
    let goal = target.average_value.as_ref().and_then(milli).filter(|goal| *goal > 0);
    goal.ok_or_else(|| "neither a value target nor an average value target was set".into())
}

/// The most that any metric asks for, with its name. Where some say nothing, the others can only ask for more than there is.
pub(super) fn highest(proposals: &[Proposed], current: i32) -> Result<(i32, &str), (&Refusal, usize)> {
    let highest = proposals.iter().flatten().max_by_key(|proposal| proposal.replicas);
    let mut refusals = proposals.iter().filter_map(|proposal| proposal.as_ref().err()).peekable();
    match (highest, refusals.peek().copied()) {
        (Some(highest), None) => Ok((highest.replicas, &highest.metric)),
        (Some(highest), Some(_)) if highest.replicas >= current => Ok((highest.replicas, &highest.metric)),
        (_, Some(refusal)) => Err((refusal, refusals.count())),
        (None, None) => Ok((current, "")),
    }
}
