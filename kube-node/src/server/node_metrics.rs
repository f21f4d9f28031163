//! Metrics about the node as a whole, which complete `/metrics` and `/metrics/cadvisor`.

use std::path::Path;

use kube_store_prometheus::MetricType::Gauge;
use kube_store_prometheus::TextEncoder;

use super::KubeletServer;
use super::stats::StatsEndpoint;
use crate::config::Capacity;
use crate::identity::rotation_metrics;
use crate::node::MachineInfo;

impl KubeletServer {
    /// Returns the text to append to a metrics page.
    pub(super) fn node_metrics(&self, page: StatsEndpoint) -> String {
        let Some(kubelet) = &self.kubelet else { return String::new() };
        match page {
            StatsEndpoint::Kubelet => [
                kubelet.metrics.volumes().render(),
                rotation_metrics::render(&kubelet.config.node_name, self.clock.now()),
                self.host_pages.metrics.map(|render| render()).unwrap_or_default(),
            ]
            .concat(),
            StatsEndpoint::Cadvisor => {
                let of_host = || MachineInfo::read(Path::new("/")).capacity;
                machine_metrics(kubelet.config.capacity.unwrap_or_else(of_host))
            }
            _ => String::new(),
        }
    }
}

fn machine_metrics(capacity: Capacity) -> String {
    let mut text = TextEncoder::default();
    text.single(
        "machine_cpu_cores",
        Gauge,
        "Logical CPUs of the machine",
        capacity.cpu_millis as f64 / 1000.0,
    );
    text.single("machine_memory_bytes", Gauge, "Memory of the machine", capacity.memory_bytes);
    text.finish()
}
