//! Metrics about the node as a whole, which complete `/metrics` and `/metrics/cadvisor`.

use std::path::Path;

use kube_shared_telemetry::prometheus::MetricType::Gauge;
use kube_shared_telemetry::prometheus::TextEncoder;

use super::KubeletServer;
use super::stats::StatsEndpoint;
use crate::{config::Capacity, identity::rotation_metrics, node::MachineInfo};

impl KubeletServer {
    /// Appends the node's metrics to a page.
    pub(super) fn node_metrics(&self, text: &mut TextEncoder, page: StatsEndpoint) {
        let Some(kubelet) = &self.kubelet else { return };
        match page {
            StatsEndpoint::Kubelet => {
                kubelet.metrics.volumes().render(text);
                rotation_metrics::render(text, &kubelet.config.node_name, self.clock.now());
                if let Some(write) = self.host_pages.metrics {
                    write(text);
                }
            }
            StatsEndpoint::Cadvisor => {
                let capacity =
                    kubelet.config.capacity.unwrap_or_else(|| MachineInfo::read(Path::new("/")).capacity);
                machine_metrics(text, capacity);
            }
            _ => {}
        }
    }
}

fn machine_metrics(text: &mut TextEncoder, capacity: Capacity) {
    text.single(
        "machine_cpu_cores",
        Gauge,
        "Logical CPUs of the machine",
        capacity.cpu_millis as f64 / 1000.0,
    );
    text.single("machine_memory_bytes", Gauge, "Memory of the machine", capacity.memory_bytes);
}
