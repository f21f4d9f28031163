//! The metrics that describe the whole process. Every component serves them beside its own.

use kube_shared_telemetry::prometheus::{MetricType, TextEncoder, encode_process_metrics};
use prometheus_client::registry::Registry;

use crate::net::outbound::RestClientCollector;

/// Writes the `process_*`, `go_goroutines` and `rest_client_*` metrics. Components that share a process report
/// the same values.
pub fn write_process_metrics(text: &mut TextEncoder) {
    let mut clients = Registry::default();
    encode_process_metrics(text);
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        // Dashboards plot this name to show leaked concurrency, and a task is the counterpart of a goroutine.
        let help = "Number of asynchronous tasks that currently exist";
        text.single("go_goroutines", MetricType::Gauge, help, runtime.metrics().num_alive_tasks());
    }
    clients.register_collector(Box::new(RestClientCollector));
    text.registry(&clients);
}
