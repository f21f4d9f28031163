use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode};

use super::{Body, text};
use crate::metrics::Metrics;
use crate::seam::{ContainerFilter, Runtime};
use crate::stats::{CONTENT_TYPE as METRICS, Collector, Detail, cadvisor, kubelet, resource};
use crate::{Error, Result};

/// What is told of the node and its pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Page {
    /// `/metrics`
    Agent,
    /// `/metrics/cadvisor`
    Cadvisor,
    /// `/metrics/probes`
    Probes,
    /// `/metrics/resource`
    Resource,
    /// `/stats/summary`
    Summary(Detail),
}

impl Page {
    pub(super) fn parse(path: &[&str], parameters: &[(String, String)]) -> Option<Self> {
        let is_short =
            parameters.iter().any(|(name, value)| name == "only_cpu_and_memory" && value == "true");
        Some(match path {
            ["metrics"] => Self::Agent,
            ["metrics", "cadvisor"] => Self::Cadvisor,
            ["metrics", "probes"] => Self::Probes,
            ["metrics", "resource"] => Self::Resource,
            ["stats", "summary"] if is_short => Self::Summary(Detail::CpuAndMemory),
            ["stats", "summary"] => Self::Summary(Detail::All),
            _ => return None,
        })
    }
}

pub(super) async fn answer(
    page: Page,
    stats: &Collector,
    runtime: &dyn Runtime,
    metrics: &Metrics,
) -> Result<Response<Body>> {
    let (kind, page) = match page {
        Page::Agent => {
            let summary = stats.summary(Detail::All).await?;
            (
                METRICS,
                kubelet(&summary, &runtime.containers(&ContainerFilter::default()).await?) + &metrics.page(),
            )
        }
        Page::Probes => (METRICS, metrics.probes_page()),
        Page::Cadvisor => (METRICS, cadvisor(&stats.summary(Detail::All).await?)),
        Page::Resource => {
            let summary = stats.summary(Detail::CpuAndMemory).await;
            let summary = summary.inspect_err(|error| tracing::warn!(%error, "failed to collect node stats"));
            (METRICS, resource(summary.as_ref().ok()))
        }
        Page::Summary(detail) => {
            let summary = serde_json::to_string_pretty(&stats.summary(detail).await?);
            ("application/json", summary.map_err(|error| Error::Failed(error.to_string()))?)
        }
    };
    let mut response = text(StatusCode::OK, &page);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    Ok(response)
}
