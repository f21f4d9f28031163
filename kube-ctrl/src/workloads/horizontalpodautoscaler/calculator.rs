//! Turns the fetched values of one metric into a proposal, by the formula for the metric's source and target type.

use super::ScaleTarget;
use super::error::{CalculationError, MetricError};
use super::metrics::MetricReading;
use super::proposal::{MetricFailure, ReplicaProposal, ReplicaProposalResult};
use super::quantity::{Suffixes, format_milli, parse_milli};
use super::replicas::{self, PerPodMetricTarget, PodsByReadiness, ScalingTolerance};
use crate::config::AutoscalingConfig;
use crate::objects::pods::Pod;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, ExternalMetricStatus, HPAScalingRules, HorizontalPodAutoscalerSpec,
    MetricSpec, MetricStatus, MetricTarget, MetricValueStatus, ObjectMetricStatus, PodsMetricStatus,
    ResourceMetricStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::sync::Arc;

/// Computes replica counts from metrics, given the target's pods and the tolerance.
pub(super) struct ReplicaCalculator<'a> {
    target: &'a ScaleTarget,
    pods: &'a [Arc<Pod>],
    tolerance: ScalingTolerance,
    config: &'a AutoscalingConfig,
    now: Timestamp,
}

/// A replica count, and the metric's current value from which it follows.
struct Calculation {
    replicas: i32,
    current: MetricValueStatus,
}

impl<'a> ReplicaCalculator<'a> {
    pub(super) fn new(
        spec: &HorizontalPodAutoscalerSpec,
        target: &'a ScaleTarget,
        pods: &'a [Arc<Pod>],
        config: &'a AutoscalingConfig,
        now: Timestamp,
    ) -> Self {
        let scale_up = spec.behavior.as_ref().and_then(|behavior| behavior.scale_up.as_ref());
        let scale_down = spec.behavior.as_ref().and_then(|behavior| behavior.scale_down.as_ref());
        let tolerance = ScalingTolerance {
            up: scale_up.and_then(configured_tolerance).unwrap_or(config.tolerance),
            down: scale_down.and_then(configured_tolerance).unwrap_or(config.tolerance),
        };
        Self { target, pods, tolerance, config, now }
    }

    /// Computes the desired replica count for one metric from the result of fetching it.
    pub(super) fn propose(
        &self,
        metric: &MetricSpec,
        reading: Result<MetricReading, MetricError>,
    ) -> ReplicaProposalResult {
        reading
            .and_then(|reading| self.calculate(metric, &reading))
            .map_err(|error| MetricFailure::of_metric(metric, &error))
    }

    fn calculate(
        &self,
        metric: &MetricSpec,
        reading: &MetricReading,
    ) -> Result<ReplicaProposal, MetricError> {
        let (calculation, description) = if let Some(source) = &metric.resource {
            let calculation = self.for_resource(&source.name, None, &source.target, reading)?;
            (calculation, describe_resource(&source.name, "resource", &source.target))
        } else if let Some(source) = &metric.container_resource {
            let calculation =
                self.for_resource(&source.name, Some(&source.container), &source.target, reading)?;
            (calculation, describe_resource(&source.name, "container resource", &source.target))
        } else if let Some(source) = &metric.pods {
            let target = PerPodMetricTarget::Average(average_value(&source.target)?);
            let calculation = self.for_pods(&target, None, reading)?;
            (calculation, format!("pods metric {}", source.metric.name))
        } else if let Some(source) = &metric.object {
            let calculation = self.for_total(&select_by_type(&source.target), reading)?;
            (calculation, format!("{} metric {}", source.described_object.kind, source.metric.name))
        } else if let Some(source) = &metric.external {
            let calculation = self.for_total(&source.target, reading)?;
            (calculation, format!("external metric {}", source.metric.name))
        } else {
            return Err(MetricError::UnknownSourceType(metric.type_.clone()));
        };

        let status = metric_status(metric, &calculation.current);
        Ok(ReplicaProposal { replicas: calculation.replicas, metric: description, status })
    }

    /// Calculates from the pods' usage of a resource, optionally in one container only.
    fn for_resource(
        &self,
        resource: &str,
        container: Option<&str>,
        target: &MetricTarget,
        reading: &MetricReading,
    ) -> Result<Calculation, CalculationError> {
        let target = if target.average_value.is_some() {
            PerPodMetricTarget::Average(average_value(target)?)
        } else if let Some(percent) = target.average_utilization {
            PerPodMetricTarget::Utilization {
                percent,
                requests: replicas::requests(self.pods, resource, container),
            }
        } else {
            return Err(CalculationError::NoResourceTarget);
        };
        self.for_pods(&target, Some(resource), reading)
    }

    /// Calculates from one sample per pod. `resource` is `None` for a custom metric.
    fn for_pods(
        &self,
        target: &PerPodMetricTarget,
        resource: Option<&str>,
        reading: &MetricReading,
    ) -> Result<Calculation, CalculationError> {
        let MetricReading::Pods(samples) = reading else { return Err(CalculationError::ExpectedPodSamples) };
        if self.pods.is_empty() {
            return Err(CalculationError::NoPods);
        }

        // Only CPU samples are unreliable while a pod starts.
        let cpu_config = if resource == Some("cpu") { Some(self.config) } else { None };
        let pods = PodsByReadiness::new(self.pods, samples, cpu_config, self.now);
        let (replicas, usage) =
            replicas::for_pod_samples(&pods, target, self.target.spec_replicas, self.tolerance)?;

        let suffixes = if resource == Some("memory") { Suffixes::Binary } else { Suffixes::Decimal };
        let current = MetricValueStatus {
            average_value: Some(format_milli(usage.average, suffixes)),
            average_utilization: usage.utilization,
            value: None,
        };
        Ok(Calculation { replicas, current })
    }

    /// Calculates from the single value of an object or external metric.
    fn for_total(
        &self,
        target: &MetricTarget,
        reading: &MetricReading,
    ) -> Result<Calculation, CalculationError> {
        let &MetricReading::Total(total) = reading else { return Err(CalculationError::ExpectedSingleValue) };
        let mut current = MetricValueStatus::default();

        if let Some(target) = positive_milli(target.value.as_ref()) {
            let replicas = replicas::for_value_target(
                self.pods,
                total,
                target,
                self.target.spec_replicas,
                self.tolerance,
            )?;
            current.value = Some(format_milli(total, Suffixes::Decimal));
            return Ok(Calculation { replicas, current });
        }

        let actual = self.target.status_replicas;
        let replicas =
            replicas::for_average_value_target(total, average_value(target)?, actual, self.tolerance);

        // The average is rounded up. A target without pods reports the whole value.
        let pod_count = i64::from(actual.max(1));
        let average = total.saturating_add(pod_count - 1) / pod_count;
        current.average_value = Some(format_milli(average, Suffixes::Decimal));
        Ok(Calculation { replicas, current })
    }
}

fn configured_tolerance(rules: &HPAScalingRules) -> Option<f64> {
    let milli = parse_milli(rules.tolerance.as_ref()?)?;
    Some(milli as f64 / 1000.0)
}

/// Parses a target value. Usage is divided by it, so a value that is not positive counts as absent.
fn positive_milli(quantity: Option<&Quantity>) -> Option<i64> {
    parse_milli(quantity?).filter(|milli| *milli > 0)
}

fn average_value(target: &MetricTarget) -> Result<i64, CalculationError> {
    positive_milli(target.average_value.as_ref()).ok_or(CalculationError::NoValueTarget)
}

/// Returns an object metric's target with only the value that its type selects. It may have both.
fn select_by_type(target: &MetricTarget) -> MetricTarget {
    let mut selected = target.clone();
    if target.type_ != "Value" {
        selected.value = None;
    }
    if target.type_ != "AverageValue" {
        selected.average_value = None;
    }
    selected
}

/// Describes a resource metric for Events and conditions. `source_type` appears only for a utilization.
fn describe_resource(name: &str, source_type: &str, target: &MetricTarget) -> String {
    if target.average_value.is_some() {
        format!("{name} resource")
    } else {
        format!("{name} {source_type} utilization (percentage of request)")
    }
}

/// Builds a metric's entry in `currentMetrics`, which mirrors its entry in the spec.
fn metric_status(metric: &MetricSpec, current: &MetricValueStatus) -> MetricStatus {
    let mut status = MetricStatus { type_: metric.type_.clone(), ..MetricStatus::default() };

    if let Some(source) = &metric.resource {
        status.resource = Some(ResourceMetricStatus { name: source.name.clone(), current: current.clone() });
    }
    if let Some(source) = &metric.container_resource {
        status.container_resource = Some(ContainerResourceMetricStatus {
            container: source.container.clone(),
            name: source.name.clone(),
            current: current.clone(),
        });
    }
    if let Some(source) = &metric.pods {
        status.pods = Some(PodsMetricStatus { metric: source.metric.clone(), current: current.clone() });
    }
    if let Some(source) = &metric.object {
        status.object = Some(ObjectMetricStatus {
            described_object: source.described_object.clone(),
            metric: source.metric.clone(),
            current: current.clone(),
        });
    }
    if let Some(source) = &metric.external {
        status.external =
            Some(ExternalMetricStatus { metric: source.metric.clone(), current: current.clone() });
    }
    status
}
