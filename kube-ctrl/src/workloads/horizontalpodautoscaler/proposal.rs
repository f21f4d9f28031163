//! The replica count that each of an HPA's metrics proposes, and the choice among them.

use super::error::MetricError;
use crate::runner::Key;
use crate::workloads::fields::omit_empty;
use k8s_openapi::api::autoscaling::v2::{MetricSpec, MetricStatus};
use kube_api_values::selector::SelectorError;
use std::collections::BTreeSet;

const INVALID_SELECTOR: &str = "InvalidSelector";
const INVALID_SOURCE_TYPE: &str = "InvalidMetricSourceType";

pub(super) type ReplicaProposalResult = Result<ReplicaProposal, MetricFailure>;

/// The replica count proposed by one metric, with that metric's status.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ReplicaProposal {
    pub(super) replicas: i32,
    /// A description of the metric for Events and conditions.
    pub(super) metric: String,
    pub(super) status: MetricStatus,
}

/// The proposal that decides an HPA's replica count.
#[derive(Debug)]
pub(super) struct HighestProposal<'a> {
    pub(super) replicas: i32,
    /// The description of the metric, which is empty if the HPA has none.
    pub(super) metric: &'a str,
}

/// The failures that keep an HPA from scaling.
#[derive(Debug)]
pub(super) struct FailedProposals<'a> {
    pub(super) first: &'a MetricFailure,
    pub(super) count: usize,
}

/// Returns the highest replica count of all metrics, or the `current` one if there are no metrics.
pub(super) fn highest_proposal(
    proposals: &[ReplicaProposalResult],
    current: i32,
) -> Result<HighestProposal<'_>, FailedProposals<'_>> {
    let mut highest: Option<&ReplicaProposal> = None;
    let mut failures: Option<FailedProposals<'_>> = None;
    for result in proposals {
        match result {
            // As upstream, a tie goes to the first metric, or to the last if they propose zero.
            Ok(proposal)
                if highest.is_none_or(|best| best.replicas == 0 || proposal.replicas > best.replicas) =>
            {
                highest = Some(proposal);
            }
            Ok(_) => {}
            Err(failure) => {
                let failures = failures.get_or_insert(FailedProposals { first: failure, count: 0 });
                failures.count += 1;
            }
        }
    }

    // A failed metric might have asked for more replicas, so the others may scale up, but not down.
    if let Some(failures) = failures
        && highest.is_none_or(|highest| highest.replicas < current)
    {
        return Err(failures);
    }

    match highest {
        Some(highest) => Ok(HighestProposal { replicas: highest.replicas, metric: &highest.metric }),
        None => Ok(HighestProposal { replicas: current, metric: "" }),
    }
}

/// Returns `currentMetrics`. Clients pair it with `spec.metrics` by position, so a failed metric has an empty entry.
pub(super) fn metric_statuses(proposals: &[ReplicaProposalResult]) -> Option<Vec<MetricStatus>> {
    let mut statuses = Vec::new();
    for result in proposals {
        match result {
            Ok(proposal) => statuses.push(proposal.status.clone()),
            Err(failure) if failure.origin == FailureOrigin::Selector => {}
            Err(_) => statuses.push(MetricStatus::default()),
        }
    }
    omit_empty(statuses)
}

/// A failure to compute a replica count, as the texts of the condition and the Events that report it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MetricFailure {
    /// The reason of the `ScalingActive` condition.
    pub(super) reason: &'static str,
    /// The message of the `ScalingActive` condition.
    pub(super) message: String,
    /// The reason of the warning Event, whose message is `cause`.
    pub(super) event_reason: &'static str,
    pub(super) cause: String,
    pub(super) origin: FailureOrigin,
}

/// The part of an HPA's input that is at fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FailureOrigin {
    /// The target's selector is unusable, so no metric was fetched.
    Selector,
    /// One metric has failed.
    Metric {
        /// The metric's name in the `FailedComputeMetricsReplicas` Event, such as `cpu resource`.
        subject: String,
        /// Whether the metric's `type` is one that the API defines.
        has_known_type: bool,
    },
}

impl MetricFailure {
    /// Describes the failure of one metric.
    pub(super) fn of_metric(metric: &MetricSpec, error: &MetricError) -> Self {
        let reason_for_type = failure_reason(metric);
        let reason = reason_for_type.unwrap_or(INVALID_SOURCE_TYPE);
        let cause = format!("{}{error}", resource_error_prefix(metric));
        Self {
            reason,
            message: format!("the HPA was unable to compute the replica count: {cause}"),
            event_reason: reason,
            cause,
            origin: FailureOrigin::Metric {
                subject: subject(metric),
                has_known_type: reason_for_type.is_some(),
            },
        }
    }

    /// Describes a target whose `scale` subresource has no selector.
    pub(super) fn missing_selector() -> Self {
        Self {
            reason: INVALID_SELECTOR,
            message: "the HPA target's scale is missing a selector".into(),
            event_reason: "SelectorRequired",
            cause: "selector is required".into(),
            origin: FailureOrigin::Selector,
        }
    }

    /// Describes a target whose selector does not parse.
    pub(super) fn invalid_selector(error: &SelectorError) -> Self {
        let message =
            format!("couldn't convert selector into a corresponding internal selector object: {error}");
        Self::of_selector(INVALID_SELECTOR, message)
    }

    /// Describes a target whose pods are selected by all of these HPAs.
    pub(super) fn ambiguous_selector(selector: &str, hpas: &BTreeSet<&Key>) -> Self {
        let hpas: Vec<String> = hpas.iter().map(ToString::to_string).collect();
        let message =
            format!("pods by selector {selector} are controlled by multiple HPAs: [{}]", hpas.join(" "));
        Self::of_selector("AmbiguousSelector", message)
    }

    /// Whether the HPA's spec names a type of metric that does not exist.
    pub(super) fn is_invalid_source_type(&self) -> bool {
        matches!(self.origin, FailureOrigin::Metric { has_known_type: false, .. })
    }

    fn of_selector(reason: &'static str, message: String) -> Self {
        Self {
            reason,
            event_reason: reason,
            cause: message.clone(),
            message,
            origin: FailureOrigin::Selector,
        }
    }
}

/// Returns the reason for a failed metric's condition and Event, or `None` if the metric's type is unknown.
fn failure_reason(metric: &MetricSpec) -> Option<&'static str> {
    match metric.type_.as_str() {
        "Object" => Some("FailedGetObjectMetric"),
        "Pods" => Some("FailedGetPodsMetric"),
        "Resource" => Some("FailedGetResourceMetric"),
        "ContainerResource" => Some("FailedGetContainerResourceMetric"),
        "External" => Some("FailedGetExternalMetric"),
        _ => None,
    }
}

/// Returns the error prefix for a resource metric, such as `failed to get cpu utilization: `. Other metrics have none.
fn resource_error_prefix(metric: &MetricSpec) -> String {
    let (name, target) = match (&metric.resource, &metric.container_resource) {
        (Some(source), _) => (&source.name, &source.target),
        (None, Some(source)) => (&source.name, &source.target),
        (None, None) => return String::new(),
    };

    if target.average_value.is_some() {
        format!("failed to get {name} usage: ")
    } else if target.average_utilization.is_some() {
        format!("failed to get {name} utilization: ")
    } else {
        String::new()
    }
}

fn subject(metric: &MetricSpec) -> String {
    if let Some(source) = &metric.resource {
        format!("{} resource", source.name)
    } else if let Some(source) = &metric.container_resource {
        format!("{} container", source.container)
    } else if let Some(source) = &metric.external {
        format!("{} external", source.metric.name)
    } else {
        metric.type_.to_lowercase()
    }
}
