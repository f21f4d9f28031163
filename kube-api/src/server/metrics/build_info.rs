//! The `kubernetes_build_info` metric.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

/// Reports the served Kubernetes version.
#[derive(Debug)]
pub(super) struct BuildInfoCollector(pub(super) kube_api_schema::Level);

impl Collector for BuildInfoCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let help = "A metric with a constant '1' value labeled by the version of the API that is served";
        let mut family = encoder.encode_descriptor("kubernetes_build_info", help, None, MetricType::Gauge)?;
        let minor = self.0.minor().to_string();
        let labels = [
            ("major", "1"),
            ("minor", minor.as_str()),
            ("git_version", self.0.version()),
            ("compiler", "rustc"),
        ];
        ConstGauge::new(1i64).encode(family.encode_family(&labels)?)?;
        Ok(())
    }
}
