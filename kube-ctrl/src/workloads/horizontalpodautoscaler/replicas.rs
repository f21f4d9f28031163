//! The HPA's replica calculation from metric values.

use super::AutoscalingConfig;
use super::metrics::PodMetricSample;
use super::quantity::parse_milli;
use crate::objects::pods::{self, Container, Pod};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const NO_PODS: &str = "no pods returned by selector while calculating replica count";

/// The fractions by which usage may be above or below the target without scaling.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct ScalingTolerance {
    pub(super) up: f64,
    pub(super) down: f64,
}

impl ScalingTolerance {
    fn allows(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// The per-pod target of a metric.
#[derive(Clone, Debug)]
pub(super) enum PerPodMetricTarget {
    /// A target average value, in milli-units.
    Average(i64),
    /// A target utilization in percent of the request, with each pod's request or the reason why one is missing.
    Utilization(i32, Result<BTreeMap<String, i64>, String>),
}

/// The pods' usage: its ratio to the target, its utilization and its average value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct PodMetricUsage {
    pub(super) ratio: f64,
    pub(super) utilization: Option<i32>,
    pub(super) average: i64,
}

impl PerPodMetricTarget {
    fn usage(&self, values: &BTreeMap<&str, i64>) -> Result<PodMetricUsage, String> {
        let count = i64::try_from(values.len()).unwrap_or(i64::MAX).max(1);
        let sum = |values: &BTreeMap<&str, i64>| {
            values.values().fold(0_i64, |sum, value| sum.saturating_add(*value))
        };
        match self {
            Self::Average(target) => {
                let average = sum(values) / count;
                Ok(PodMetricUsage { ratio: average as f64 / *target as f64, utilization: None, average })
            }
            Self::Utilization(target, requests) => {
                let requests = requests.as_ref()?;
                let requested = values
                    .keys()
                    .filter_map(|pod| requests.get(*pod))
                    .fold(0_i64, |sum, value| sum.saturating_add(*value));
                if requested == 0 {
                    return Err("no metrics returned matched known pods".into());
                }
                let percent = i32::try_from(sum(values).saturating_mul(100) / requested).unwrap_or(i32::MAX);
                let ratio = f64::from(percent) / f64::from(*target);
                Ok(PodMetricUsage { ratio, utilization: Some(percent), average: sum(values) / count })
            }
        }
    }

    /// Returns the usage assumed for a pod without metrics during a scale-down. It is high enough that the
    /// pod never causes a scale-down.
    fn fallback_usage(&self, pod: &str) -> i64 {
        match self {
            Self::Average(target) => *target,
            Self::Utilization(target, requests) => {
                let request = requests.iter().find_map(|requests| requests.get(pod));
                request.copied().unwrap_or(0).saturating_mul(i64::from((*target).max(100))) / 100
            }
        }
    }
}

/// Pods grouped as ready with a metric value, unready, or missing metrics.
#[derive(Debug, Default)]
struct PodsByReadiness<'a> {
    ready: BTreeMap<&'a str, i64>,
    unready: Vec<&'a str>,
    missing: Vec<&'a str>,
}

fn group_pods<'a>(
    pods: &'a [Arc<Pod>],
    samples: &BTreeMap<String, PodMetricSample>,
    cpu_config: Option<&AutoscalingConfig>,
    now: Timestamp,
) -> PodsByReadiness<'a> {
    let mut groups = PodsByReadiness::default();
    for pod in pods.iter().filter(|pod| !pods::is_terminating(pod) && pods::phase(pod) != "Failed") {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        match samples.get(name) {
            _ if pods::phase(pod) == "Pending" => groups.unready.push(name),
            None => groups.missing.push(name),
            Some(sample) if cpu_config.is_some_and(|config| is_starting(pod, *sample, config, now)) => {
                groups.unready.push(name)
            }
            Some(sample) => drop(groups.ready.insert(name, sample.value)),
        }
    }
    groups
}

fn is_starting(pod: &Pod, sample: PodMetricSample, config: &AutoscalingConfig, now: Timestamp) -> bool {
    let start = pod.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0);
    let (Some(start), Some(ready)) = (start, pods::condition(pod, "Ready")) else { return true };
    let changed = ready.last_transition_time.as_ref().map_or(start, |time| time.0);
    let is_unready = ready.status == "False";
    let age = |at: Timestamp| at.duration_since(start).try_into().unwrap_or(Duration::ZERO);
    if age(now) < config.cpu_initialization_period {
        return is_unready || sample.at.duration_since(changed) < sample.window;
    }
    is_unready && age(changed) < config.initial_readiness_delay
}

fn ceil_replicas(replicas: f64) -> i32 {
    replicas.ceil().clamp(0.0, f64::from(i32::MAX)) as i32
}

/// Computes the desired replicas and the usage from per-pod samples. `cpu_config` is set for CPU metrics, to
/// ignore pods that are still starting.
pub(super) fn for_pod_samples(
    pods: &[Arc<Pod>],
    samples: &BTreeMap<String, PodMetricSample>,
    (target, cpu_config): (&PerPodMetricTarget, Option<&AutoscalingConfig>),
    (current, tolerance): (i32, ScalingTolerance),
    now: Timestamp,
) -> Result<(i32, PodMetricUsage), String> {
    if pods.is_empty() {
        return Err(NO_PODS.into());
    }
    let PodsByReadiness { ready, unready, missing } = group_pods(pods, samples, cpu_config, now);
    if ready.is_empty() {
        return Err("did not receive metrics for targeted pods (pods might be unready)".into());
    }
    let usage = target.usage(&ready)?;
    let is_scale_up = usage.ratio > 1.0;
    if missing.is_empty() && (!is_scale_up || unready.is_empty()) {
        let replicas = if tolerance.allows(usage.ratio) {
            current
        } else {
            ceil_replicas(usage.ratio * ready.len() as f64)
        };
        return Ok((replicas, usage));
    }
    let mut assumed = ready.clone();
    assumed
        .extend(missing.iter().map(|pod| (*pod, if is_scale_up { 0 } else { target.fallback_usage(pod) })));
    assumed.extend(unready.iter().filter(|_| is_scale_up).map(|pod| (*pod, 0)));
    let ratio = target.usage(&assumed)?.ratio;
    let replicas = ceil_replicas(ratio * assumed.len() as f64);
    // Values assumed for missing or unready pods must not reverse the scaling direction.
    let is_reversed = (is_scale_up && (ratio < 1.0 || replicas < current))
        || (!is_scale_up && (ratio > 1.0 || replicas > current));
    Ok((if is_reversed || tolerance.allows(ratio) { current } else { replicas }, usage))
}

/// Computes the desired replicas for an object or external metric with a `Value` target.
pub(super) fn for_value_target(
    pods: &[Arc<Pod>],
    value: i64,
    target: i64,
    current: i32,
    tolerance: ScalingTolerance,
) -> Result<i32, String> {
    let ratio = value as f64 / target as f64;
    let ready = pods.iter().filter(|pod| pods::phase(pod) == "Running" && pods::is_ready(pod)).count();
    match current {
        0 => Ok(ceil_replicas(ratio)),
        _ if tolerance.allows(ratio) => Ok(current),
        _ if pods.is_empty() => Err(format!("unable to calculate ready pods: {NO_PODS}")),
        _ => Ok(ceil_replicas(ratio * ready as f64)),
    }
}

/// Computes the desired replicas for an object or external metric with an `AverageValue` target.
pub(super) fn for_average_value_target(
    value: i64,
    target: i64,
    actual: i32,
    tolerance: ScalingTolerance,
) -> i32 {
    let ratio = value as f64 / (target as f64 * f64::from(actual));
    if tolerance.allows(ratio) { actual } else { ceil_replicas(value as f64 / target as f64) }
}

/// Returns each pod's request for a resource in milli-units, optionally for one container only.
pub(super) fn requests(
    pods: &[Arc<Pod>],
    resource: &str,
    container: Option<&str>,
) -> Result<BTreeMap<String, i64>, String> {
    let request_of = |pod: &Arc<Pod>| {
        let name = pod.metadata.name.clone().unwrap_or_default();
        Ok((name.clone(), pod_request(pod, &name, resource, container)?))
    };
    pods.iter().map(request_of).collect()
}

fn pod_request(pod: &Pod, name: &str, resource: &str, container: Option<&str>) -> Result<i64, String> {
    let Some(spec) = &pod.spec else { return Ok(0) };
    let pod_level = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    if pod_level.is_some_and(|requests| container.is_none() && !requests.is_empty()) {
        let missing = || format!("missing pod-level request for {resource} in Pod {name}");
        let total = kube_api_values::totals::of_pod(&serde_json::json!(spec), "requests");
        return total.get(resource).map(|amount| amount.millis()).ok_or_else(missing);
    }
    let sidecars =
        spec.init_containers.iter().flatten().filter(|init| init.restart_policy.as_deref() == Some("Always"));
    let all = spec.containers.iter().chain(sidecars);
    let containers: Vec<&Container> =
        all.filter(|candidate| container.is_none_or(|name| name == candidate.name)).collect();
    if let Some(container) = container.filter(|_| containers.is_empty()) {
        return Err(format!("container {container} not found in Pod {name}"));
    }
    let container_request = |candidate: &&Container| {
        let requests = candidate.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        let missing =
            || format!("missing request for {resource} in container {} of Pod {name}", candidate.name);
        requests.and_then(|requests| requests.get(resource)).and_then(parse_milli).ok_or_else(missing)
    };
    containers.iter().try_fold(0, |sum, container| Ok(container_request(container)?.saturating_add(sum)))
}
