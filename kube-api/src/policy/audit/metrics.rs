//! What is counted about audit events.

use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::{AuditSink, Level};

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct AuditMetrics {
    /// Events that were made.
    pub(super) events: Counter,
    /// Requests by the level that the policy has for them.
    pub(super) levels: Family<[(&'static str, &'static str); 1], Counter>,
    /// Requests that were refused since their first event was lost.
    pub(super) rejected: Counter,
}

impl AuditMetrics {
    /// Counters that a registry shows, with what this sink has lost.
    pub(crate) fn register(registry: &mut Registry, sink: &Arc<dyn AuditSink>) -> Self {
        let metrics = Self::default();
        let help = "Counter of audit events generated and sent to the audit backend";
        registry.register("apiserver_audit_event", help, metrics.events.clone());
        let help = "Counter of policy levels for audit events (1 per request)";
        registry.register("apiserver_audit_level", help, metrics.levels.clone());
        let help = "Counter of apiserver requests rejected due to an error in audit logging backend";
        registry.register("apiserver_audit_requests_rejected", help, metrics.rejected.clone());
        registry.register_collector(Box::new(Lost(Arc::clone(sink))));
        metrics
    }

    pub(super) fn level(&self, level: Level) {
        let name = match level {
            Level::None => "None",
            Level::Metadata => "Metadata",
            Level::Request => "Request",
            Level::RequestResponse => "RequestResponse",
        };
        self.levels.get_or_create(&[("level", name)]).inc();
    }
}

/// Asks a sink whenever somebody reads.
#[derive(Debug)]
struct Lost(Arc<dyn AuditSink>);

impl Collector for Lost {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let help = "Counter of audit events that failed to be audited properly. Plugin identifies the plugin affected by the error";
        let mut family =
            encoder.encode_descriptor("apiserver_audit_error", help, None, MetricType::Counter)?;
        for (part, lost) in self.0.lost() {
            let labels = [("plugin", part)];
            ConstCounter::new(lost).encode(family.encode_family(&labels)?)?;
        }
        let (name, help) =
            ("apiserver_audit_queue_bytes", "Audit events that wait or are on their way, in bytes");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (part, bytes) in self.0.waiting() {
            ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX))
                .encode(family.encode_family(&[("plugin", part)])?)?;
        }
        Ok(())
    }
}
