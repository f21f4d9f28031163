//! The HPA's formulas for a replica count.
//!
//! Each multiplies a number of pods by the ratio of the usage to its target and rounds up, unless the ratio is within
//! the tolerance. All values are in milli-units.

use super::error::CalculationError;
use super::metrics::PodMetricSample;
use super::quantity::parse_milli;
use crate::config::AutoscalingConfig;
use crate::objects::pods::{self, Container, Pod};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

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
    /// A target average value.
    Average(i64),
    /// A target utilization in percent of the request.
    Utilization {
        percent: i32,
        /// Each pod's request, by pod name. A missing request is reported only once there are samples to relate to it.
        requests: Result<BTreeMap<String, i64>, CalculationError>,
    },
}

/// The pods' usage.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct PodMetricUsage {
    /// The usage divided by the target.
    ratio: f64,
    /// The usage in percent of the requests, if the target is a utilization.
    pub(super) utilization: Option<i32>,
    pub(super) average: i64,
}

impl PerPodMetricTarget {
    /// Computes the usage from one value per pod.
    fn usage(&self, values: &BTreeMap<&str, i64>) -> Result<PodMetricUsage, CalculationError> {
        let total = values.values().copied().fold(0, i64::saturating_add);
        let average = total / i64::try_from(values.len()).unwrap_or(i64::MAX).max(1);

        match self {
            Self::Average(target) => {
                Ok(PodMetricUsage { ratio: average as f64 / *target as f64, utilization: None, average })
            }
            Self::Utilization { percent, requests } => {
                let requests = requests.as_ref().map_err(CalculationError::clone)?;
                let requested =
                    values.keys().filter_map(|pod| requests.get(*pod)).copied().fold(0, i64::saturating_add);
                if requested == 0 {
                    return Err(CalculationError::ZeroRequests);
                }

                let utilization = i32::try_from(total.saturating_mul(100) / requested).unwrap_or(i32::MAX);
                let ratio = f64::from(utilization) / f64::from(*percent);
                Ok(PodMetricUsage { ratio, utilization: Some(utilization), average })
            }
        }
    }

    /// Returns the usage assumed for a pod without metrics during a scale-down. It is high enough that the
    /// pod never causes a scale-down.
    fn fallback_usage(&self, pod: &str) -> i64 {
        match self {
            Self::Average(target) => *target,
            Self::Utilization { percent, requests } => {
                let request = requests.as_ref().map_or(0, |requests| requests.get(pod).copied().unwrap_or(0));
                request.saturating_mul(i64::from(*percent).max(100)) / 100
            }
        }
    }
}

/// The names of the target's pods, grouped by whether their samples can be used.
#[derive(Debug, Default)]
pub(super) struct PodsByReadiness<'a> {
    /// The pods with a usable sample, and its value.
    ready: BTreeMap<&'a str, i64>,
    /// The pods that are pending or still starting.
    unready: Vec<&'a str>,
    /// The other pods without a sample.
    missing: Vec<&'a str>,
}

impl<'a> PodsByReadiness<'a> {
    /// Groups the pods that are neither terminating nor failed. `cpu_config` is set for CPU metrics, to ignore the
    /// samples of pods that are still starting.
    pub(super) fn new(
        pods: &'a [Arc<Pod>],
        samples: &BTreeMap<String, PodMetricSample>,
        cpu_config: Option<&AutoscalingConfig>,
        now: Timestamp,
    ) -> Self {
        let mut groups = Self::default();
        for pod in pods.iter().filter(|pod| !pods::is_terminating(pod) && pods::phase(pod) != "Failed") {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            if pods::phase(pod) == "Pending" {
                groups.unready.push(name);
                continue;
            }
            let Some(&sample) = samples.get(name) else {
                groups.missing.push(name);
                continue;
            };

            if cpu_config.is_some_and(|config| is_starting(pod, sample, config, now)) {
                groups.unready.push(name);
            } else {
                groups.ready.insert(name, sample.value);
            }
        }
        groups
    }
}

/// Whether a pod's CPU sample may reflect its startup rather than its load.
fn is_starting(pod: &Pod, sample: PodMetricSample, config: &AutoscalingConfig, now: Timestamp) -> bool {
    let Some(started) = pod.status.as_ref().and_then(|status| status.start_time.as_ref()) else {
        return true;
    };
    let Some(ready) = pods::condition(pod, "Ready") else { return true };
    let is_unready = ready.status == "False";
    let last_transition = ready.last_transition_time.as_ref().unwrap_or(started).0;

    // A young pod's sample counts only if the pod was ready throughout the sampling window.
    if elapsed(started.0, now) < config.cpu_initialization_period {
        return is_unready || sample.at.duration_since(last_transition) < sample.window;
    }

    // An older pod's sample counts unless the pod has never been ready.
    is_unready && elapsed(started.0, last_transition) < config.initial_readiness_delay
}

fn elapsed(from: Timestamp, to: Timestamp) -> Duration {
    Duration::try_from(to.duration_since(from)).unwrap_or(Duration::ZERO)
}

/// Computes the desired replicas, and the usage of the ready pods, from per-pod samples.
pub(super) fn for_pod_samples(
    pods: &PodsByReadiness<'_>,
    target: &PerPodMetricTarget,
    current: i32,
    tolerance: ScalingTolerance,
) -> Result<(i32, PodMetricUsage), CalculationError> {
    if pods.ready.is_empty() {
        return Err(CalculationError::NoReadySamples);
    }
    let usage = target.usage(&pods.ready)?;
    let is_scale_up = usage.ratio > 1.0;

    // Pods without a usable sample are assumed to pull against the direction of the others, which damps the change.
    let mut values = pods.ready.clone();
    if is_scale_up {
        values.extend(pods.missing.iter().chain(&pods.unready).map(|&pod| (pod, 0)));
    } else {
        values.extend(pods.missing.iter().map(|&pod| (pod, target.fallback_usage(pod))));
    }
    let has_assumed_values = values.len() > pods.ready.len();
    let ratio = if has_assumed_values { target.usage(&values)?.ratio } else { usage.ratio };
    if tolerance.allows(ratio) {
        return Ok((current, usage));
    }

    // The assumed values must not reverse the direction.
    let replicas = ceil_replicas(ratio * values.len() as f64);
    let is_reversed =
        if is_scale_up { ratio < 1.0 || replicas < current } else { ratio > 1.0 || replicas > current };
    if has_assumed_values && is_reversed {
        return Ok((current, usage));
    }
    Ok((replicas, usage))
}

/// Computes the desired replicas for an object or external metric with a `Value` target.
pub(super) fn for_value_target(
    pods: &[Arc<Pod>],
    value: i64,
    target: i64,
    current: i32,
    tolerance: ScalingTolerance,
) -> Result<i32, CalculationError> {
    let ratio = value as f64 / target as f64;

    // Multiplying by zero pods could never scale up.
    if current == 0 {
        return Ok(ceil_replicas(ratio));
    }
    if tolerance.allows(ratio) {
        return Ok(current);
    }
    if pods.is_empty() {
        return Err(CalculationError::NoPodsToCount);
    }

    let ready = pods.iter().filter(|pod| pods::phase(pod) == "Running" && pods::is_ready(pod)).count();
    Ok(ceil_replicas(ratio * ready as f64))
}

/// Computes the desired replicas for an object or external metric with an `AverageValue` target, which `actual` pods
/// share.
pub(super) fn for_average_value_target(
    value: i64,
    target: i64,
    actual: i32,
    tolerance: ScalingTolerance,
) -> i32 {
    let ratio = value as f64 / (target as f64 * f64::from(actual));
    if tolerance.allows(ratio) { actual } else { ceil_replicas(value as f64 / target as f64) }
}

fn ceil_replicas(replicas: f64) -> i32 {
    replicas.ceil().clamp(0.0, f64::from(i32::MAX)) as i32
}

/// Returns each pod's request for a resource by pod name, optionally for one container only.
pub(super) fn requests(
    pods: &[Arc<Pod>],
    resource: &str,
    container: Option<&str>,
) -> Result<BTreeMap<String, i64>, CalculationError> {
    let mut requests = BTreeMap::new();
    for pod in pods {
        let name = pod.metadata.name.clone().unwrap_or_default();
        requests.insert(name, pod_request(pod, resource, container)?);
    }
    Ok(requests)
}

fn pod_request(pod: &Pod, resource: &str, container: Option<&str>) -> Result<i64, CalculationError> {
    let Some(spec) = &pod.spec else { return Ok(0) };
    let pod_name = pod.metadata.name.as_deref().unwrap_or_default();

    // The total falls back to the containers for a resource that has no pod-level request, and adds the overhead.
    let pod_level = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    if container.is_none() && pod_level.is_some_and(|requests| !requests.is_empty()) {
        let totals = kube_api_values::totals::of_pod(&serde_json::json!(spec), "requests");
        let Some(total) = totals.get(resource) else {
            return Err(CalculationError::MissingPodRequest {
                resource: resource.into(),
                pod: pod_name.into(),
            });
        };
        return Ok(total.millis());
    }

    // Sidecars run beside the containers, whereas other init containers have finished.
    let sidecars =
        spec.init_containers.iter().flatten().filter(|init| init.restart_policy.as_deref() == Some("Always"));
    let selected: Vec<&Container> = spec
        .containers
        .iter()
        .chain(sidecars)
        .filter(|candidate| container.is_none_or(|name| name == candidate.name))
        .collect();
    if let Some(container) = container
        && selected.is_empty()
    {
        return Err(CalculationError::ContainerNotFound {
            container: container.into(),
            pod: pod_name.into(),
        });
    }

    let mut total: i64 = 0;
    for container in selected {
        let Some(request) = container_request(container, resource) else {
            return Err(CalculationError::MissingContainerRequest {
                resource: resource.into(),
                container: container.name.clone(),
                pod: pod_name.into(),
            });
        };
        total = total.saturating_add(request);
    }
    Ok(total)
}

fn container_request(container: &Container, resource: &str) -> Option<i64> {
    let requests = container.resources.as_ref()?.requests.as_ref()?;
    parse_milli(requests.get(resource)?)
}
