//! The metrics of the shared informers, read at scrape time.

use super::{encode_value, gauge_encoder};
use kube::api::ApiResource;
use kube_ctrl_informer::InformerStats;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use std::fmt;

/// An informer of any kind.
pub(crate) trait InformerMetricsSource: Send + Sync {
    /// Returns the revision that the informer has reached, and the latency of its handlers.
    fn read(&self) -> InformerStats<'_>;
}

#[derive(Default)]
pub(crate) struct InformerMetrics(pub(crate) Vec<(ApiResource, Box<dyn InformerMetricsSource>)>);

impl fmt::Debug for InformerMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("InformerMetrics").field(&self.0.len()).finish()
    }
}

impl InformerMetrics {
    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "The resource version that an informer's cache has reached";
        let mut family = gauge_encoder(encoder, "informer_store_resource_version", help)?;
        for (kind, informer) in &self.0 {
            let revision = informer.read().revision;
            encode_value(&mut family, labels(kind), revision as f64)?;
        }

        let name = "informer_processing_latency_seconds";
        let help = "Time that an informer's event handlers take";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (kind, informer) in &self.0 {
            let latency = informer.read().handler_latency;
            if latency.count() > 0 {
                latency.encode(family.encode_family(&labels(kind))?)?;
            }
        }
        Ok(())
    }
}

fn labels(kind: &ApiResource) -> [(&str, &str); 4] {
    [
        ("name", "kube-controller-manager"),
        ("group", &kind.group),
        ("version", &kind.version),
        ("resource", &kind.plural),
    ]
}
