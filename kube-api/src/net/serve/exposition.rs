//! Metrics in Prometheus' text format.

use kube_shared_telemetry::prometheus::TextEncoder;
use prometheus_client::registry::Registry;

/// The content type of [`metrics_text`].
pub const METRICS_CONTENT_TYPE: &str = kube_shared_telemetry::prometheus::CONTENT_TYPE;

/// Renders a `/metrics` page in the format that Kubernetes components serve. The registry's own encoder
/// writes OpenMetrics, which Go's text parser either rejects or reads without the counter types.
pub fn metrics_text(registry: &Registry) -> String {
    TextEncoder::render(|text| text.registry(registry))
}
