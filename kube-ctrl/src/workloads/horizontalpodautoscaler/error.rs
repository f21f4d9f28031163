//! The reasons why a metric yields no replica count.
//!
//! These errors end up in an HPA's Events and conditions, so each message includes that of its source.

use super::fetch_error::MetricsFetchError;
use kube::core::ParseExpressionError;
use std::fmt;

/// An error from fetching one of an HPA's metrics, or from computing a replica count from it.
#[derive(Debug, thiserror::Error)]
pub(super) enum MetricError {
    #[error("unknown metric source type {0:?}")]
    UnknownSourceType(String),
    #[error("invalid selector of metric {metric}: {source}")]
    InvalidSelector { metric: String, source: ParseExpressionError },
    #[error("unable to get metrics for resource {resource}: {source}")]
    Resource { resource: String, source: Box<MetricsApiError> },
    #[error("unable to get metric {metric}: {source}")]
    Pods { metric: String, source: Box<MetricsApiError> },
    #[error("unable to get metric {metric}: {kind} on {namespace} {name}/{source}")]
    Object { metric: String, kind: String, namespace: String, name: String, source: Box<MetricsApiError> },
    #[error("the custom metrics API returned {0} values for one object")]
    SeveralValues(usize),
    #[error("unable to get external metric {namespace}/{metric}: {source}")]
    External { namespace: String, metric: String, source: Box<MetricsApiError> },
    #[error(transparent)]
    Calculation(#[from] CalculationError),
}

/// One of the aggregated APIs that serve metrics.
#[derive(Clone, Copy, Debug)]
pub(super) enum MetricsApi {
    Resource,
    Custom,
    External,
}

impl fmt::Display for MetricsApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Resource => "resource",
            Self::Custom => "custom",
            Self::External => "external",
        })
    }
}

/// The reason why a metrics API gave no values.
#[derive(Debug, thiserror::Error)]
pub(super) enum MetricsApiError {
    #[error("unable to fetch metrics from {api} metrics API: {source}")]
    Fetch { api: MetricsApi, source: MetricsFetchError },
    #[error("no metrics returned from {api} metrics API")]
    Empty { api: MetricsApi },
    #[error(
        "unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered"
    )]
    CustomApiNotServed,
}

/// The reason why fetched values yield no replica count.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum CalculationError {
    // The HPA's spec has no usable target, or the values do not fit its type.
    #[error(
        "invalid resource metric source: neither an average utilization target nor an average value (usage) \
         target was set"
    )]
    NoResourceTarget,
    #[error("neither a value target nor an average value target was set")]
    NoValueTarget,
    #[error("no pod metrics")]
    ExpectedPodSamples,
    #[error("the metric is not a single value")]
    ExpectedSingleValue,

    // There are no pods to compute from.
    #[error("no pods returned by selector while calculating replica count")]
    NoPods,
    #[error("unable to calculate ready pods: no pods returned by selector while calculating replica count")]
    NoPodsToCount,
    #[error("did not receive metrics for targeted pods (pods might be unready)")]
    NoReadySamples,

    // A utilization is relative to the pods' requests, which are missing or zero.
    #[error("no metrics returned matched known pods")]
    ZeroRequests,
    #[error("missing pod-level request for {resource} in Pod {pod}")]
    MissingPodRequest { resource: String, pod: String },
    #[error("missing request for {resource} in container {container} of Pod {pod}")]
    MissingContainerRequest { resource: String, container: String, pod: String },
    #[error("container {container} not found in Pod {pod}")]
    ContainerNotFound { container: String, pod: String },
}
