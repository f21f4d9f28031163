use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode};

use super::{Body, text};
use crate::metrics::KubeletMetrics;
use crate::seam::{ContainerFilter, Runtime};
use crate::stats::{
    CONTENT_TYPE as METRICS, StatsCollector, StatsScope, cadvisor_metrics, kubelet_metrics, resource_metrics,
};
use crate::{Error, Result};

/// The stats and metrics endpoints of the kubelet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StatsEndpoint {
    /// The kubelet's own metrics, at `/metrics`.
    Kubelet,
    /// Container metrics, at `/metrics/cadvisor`.
    Cadvisor,
    /// Probe metrics, at `/metrics/probes`.
    Probes,
    /// CPU and memory metrics, at `/metrics/resource`.
    Resource,
    /// The Summary API, at `/stats/summary`.
    Summary(StatsScope),
}

impl StatsEndpoint {
    pub(super) fn parse(path: &[&str], parameters: &[(String, String)]) -> Option<Self> {
        let only_cpu_and_memory =
            parameters.iter().any(|(name, value)| name == "only_cpu_and_memory" && value == "true");
        Some(match path {
            ["metrics"] => Self::Kubelet,
            ["metrics", "cadvisor"] => Self::Cadvisor,
            ["metrics", "probes"] => Self::Probes,
            ["metrics", "resource"] => Self::Resource,
            ["stats", "summary"] if only_cpu_and_memory => Self::Summary(StatsScope::CpuAndMemory),
            ["stats", "summary"] => Self::Summary(StatsScope::All),
            _ => return None,
        })
    }
}

pub(super) async fn handle(
    page: StatsEndpoint,
    stats: &StatsCollector,
    runtime: &dyn Runtime,
    metrics: &KubeletMetrics,
    node_metrics: &str,
) -> Result<Response<Body>> {
    let (content_type, page) = match page {
        StatsEndpoint::Kubelet => {
            let summary = stats.summary(StatsScope::All).await?;
            (
                METRICS,
                kubelet_metrics(&summary, &runtime.containers(&ContainerFilter::default()).await?)
                    + &metrics.render(),
            )
        }
        StatsEndpoint::Probes => (METRICS, metrics.render_probes()),
        StatsEndpoint::Cadvisor => (METRICS, cadvisor_metrics(&stats.summary(StatsScope::All).await?)),
        StatsEndpoint::Resource => {
            let summary = stats.summary(StatsScope::CpuAndMemory).await;
            let summary = summary.inspect_err(|error| tracing::warn!(%error, "failed to collect node stats"));
            (METRICS, resource_metrics(summary.as_ref().ok()))
        }
        StatsEndpoint::Summary(detail) => {
            let summary = serde_json::to_string_pretty(&stats.summary(detail).await?);
            ("application/json", summary.map_err(|error| Error::Failed(error.to_string()))?)
        }
    };
    let mut response = text(StatusCode::OK, &(page + node_metrics));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    Ok(response)
}
