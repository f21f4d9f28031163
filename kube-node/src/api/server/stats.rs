//! The `/stats/summary` and `/metrics` endpoints.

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
        let MetricsPage { content_type, body } = match page {
            StatsEndpoint::Kubelet => {
                let summary = self.stats.summary(SummaryScope::All).await?;
                let containers = self.runtime.containers(&ContainerFilter::default()).await?;
                self.render_metrics(page, headers, &|text| {
                    kubelet_metrics(text, &summary, &containers);
                    metrics.render(text);
                })
            }
            StatsEndpoint::Probes => self.render_metrics(page, headers, &|text| metrics.render_probes(text)),
            StatsEndpoint::Cadvisor => {
                let summary = self.stats.summary(SummaryScope::All).await?;
                self.render_metrics(page, headers, &|text| cadvisor_metrics(text, &summary))
            }
            StatsEndpoint::Resource => {
                let summary = self.stats.summary(SummaryScope::CpuAndMemory).await;
                if let Err(error) = &summary {
                    tracing::warn!(%error, "failed to collect node stats; reporting a scrape error");
                }
                self.render_metrics(page, headers, &|text| resource_metrics(text, summary.as_ref().ok()))
            }
            StatsEndpoint::Summary(scope) => {
                let summary = self.stats.summary(scope).await?;
                let body =
                    serde_json::to_vec_pretty(&summary).map_err(|error| Error::Failed(error.to_string()))?;
                MetricsPage { content_type: "application/json", body }
            }
        };

        let mut response = Response::new(Full::from(body).boxed_unsync());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        Ok(response)
    }

    /// Renders the metrics that `write` produces, followed by the node's, in a format that the client accepts.
    fn render_metrics(
        &self,
        page: StatsEndpoint,
        headers: &HeaderMap,
        write: &dyn Fn(&mut TextEncoder),
    ) -> MetricsPage {
        // Protobuf is offered only together with native histograms.
        let has_protobuf =
            self.host_pages.zpages.as_ref().is_none_or(|pages| pages.flags.has_native_histograms());
        let accept = match headers.get(ACCEPT) {
            Some(accept) if has_protobuf => accept.to_str().unwrap_or_default(),
            _ => "",
        };

        MetricsPage::render(accept, |text| {
            write(text);
            self.node_metrics(text, page);
        })
    }
}
