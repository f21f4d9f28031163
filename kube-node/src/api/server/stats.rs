use http::header::{ACCEPT, CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, Response};
use http_body_util::{BodyExt, Full};
use kube_shared_telemetry::prometheus::{MetricsPage, TextEncoder};

use super::{Body, KubeletServer};
use crate::{
    Error, Result,
    api::stats::{SummaryScope, cadvisor_metrics, kubelet_metrics, resource_metrics},
    seam::ContainerFilter,
};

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
    Summary(SummaryScope),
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
            ["stats", "summary"] if only_cpu_and_memory => Self::Summary(SummaryScope::CpuAndMemory),
            ["stats", "summary"] => Self::Summary(SummaryScope::All),
            _ => return None,
        })
    }
}

impl KubeletServer {
    pub(super) async fn stats_page(
        &self,
        page: StatsEndpoint,
        headers: &HeaderMap,
    ) -> Result<Response<Body>> {
        let metrics = self.kubelet.as_ref().map(|kubelet| kubelet.metrics.clone()).unwrap_or_default();
        let has_protobuf = self.host_pages.zpages.as_ref().is_none_or(|it| it.flags.has_native_histograms());
        let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).filter(|_| has_protobuf);
        let render = |write: &dyn Fn(&mut TextEncoder)| {
            MetricsPage::render(accept.unwrap_or_default(), |text| {
                write(text);
                self.node_metrics(text, page);
            })
        };
        let MetricsPage { content_type, body } = match page {
            StatsEndpoint::Kubelet => {
                let summary = self.stats.summary(SummaryScope::All).await?;
                let containers = self.runtime.containers(&ContainerFilter::default()).await?;
                render(&|text| {
                    kubelet_metrics(text, &summary, &containers);
                    metrics.render(text);
                })
            }
            StatsEndpoint::Probes => render(&|text| metrics.render_probes(text)),
            StatsEndpoint::Cadvisor => {
                let summary = self.stats.summary(SummaryScope::All).await?;
                render(&|text| cadvisor_metrics(text, &summary))
            }
            StatsEndpoint::Resource => {
                let summary = self.stats.summary(SummaryScope::CpuAndMemory).await;
                let summary =
                    summary.inspect_err(|error| tracing::warn!(%error, "failed to collect node stats"));
                render(&|text| resource_metrics(text, summary.as_ref().ok()))
            }
            StatsEndpoint::Summary(detail) => {
                let body = serde_json::to_vec_pretty(&self.stats.summary(detail).await?);
                let body = body.map_err(|error| Error::Failed(error.to_string()))?;
                MetricsPage { content_type: "application/json", body }
            }
        };
        let mut response = Response::new(Full::from(body).boxed_unsync());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        Ok(response)
    }
}
