//! Prometheus metrics for audit logging.

use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::{AuditSink, Level};

/// The counters for audit events, audit levels and rejected requests.
#[derive(Debug, Default)]
pub(crate) struct AuditMetrics {
    /// The number of audit events generated.
    pub(super) events: Counter,
    /// The number of requests, by the audit level that the policy assigned.
    pub(super) levels: Family<[(&'static str, &'static str); 1], Counter>,
    /// The number of requests rejected because their first audit event could not be recorded.
    pub(super) rejected: Counter,
}

impl AuditMetrics {
    /// Creates the counters and registers them, along with a collector for the sink's dropped events and
    /// queue size.
    pub(crate) fn register(registry: &mut Registry, sink: &Arc<dyn AuditSink>) -> Self {
        let metrics = Self::default();
        let help = "Counter of audit events generated and sent to the audit backend";
        registry.register("apiserver_audit_event", help, metrics.events.clone());
        let help = "Counter of policy levels for audit events (1 per request)";
        registry.register("apiserver_audit_level", help, metrics.levels.clone());
        let help = "Counter of apiserver requests rejected due to an error in audit logging backend";
        registry.register("apiserver_audit_requests_rejected", help, metrics.rejected.clone());
        registry.register_collector(Box::new(AuditSinkMetricsCollector(Arc::clone(sink))));
        metrics
    }

    pub(super) fn record_level(&self, level: Level) {
        let name = match level {
            Level::None => "None",
            Level::Metadata => "Metadata",
            Level::Request => "Request",
            Level::RequestResponse => "RequestResponse",
        };
        self.levels.get_or_create(&[("level", name)]).inc();
    }
}

/// A collector that reads a sink's dropped events and queue size on each scrape.
#[derive(Debug)]
struct AuditSinkMetricsCollector(Arc<dyn AuditSink>);

impl Collector for AuditSinkMetricsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let help = "Counter of audit events that failed to be audited properly. Plugin identifies the plugin affected by the error";
        let mut family =
            encoder.encode_descriptor("apiserver_audit_error", help, None, MetricType::Counter)?;
        for (plugin, lost) in self.0.lost() {
            let labels = [("plugin", plugin)];
            ConstCounter::new(lost).encode(family.encode_family(&labels)?)?;
        }
        let name = "apiserver_audit_queue_bytes";
        let help = "Audit events that wait or are on their way, in bytes";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (plugin, bytes) in self.0.waiting() {
            ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX))
                .encode(family.encode_family(&[("plugin", plugin)])?)?;
        }
        Ok(())
    }
}
