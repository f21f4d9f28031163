//! The `/metrics/cadvisor` endpoint: cAdvisor's series, with the labels that dashboards select on.
//!
//! Series exist for containers and for pod networks. cAdvisor's aggregates for parent cgroups, which
//! dashboards filter out, are omitted.

use kube_node_host::cgroup::{BlockIoCounters, CgroupCounters, PsiData};
use kube_shared_telemetry::prometheus::TextEncoder;

use super::prometheus::{CONTAINER, Metric, MetricLabels, Sample, labeled_containers, write_metrics};
use super::summary::{ContainerSummary, InterfaceStats, PodSummary, Summary};

const DETAILS: [Metric<ContainerSummary>; 13] = [
    Metric::gauge("container_memory_usage_bytes", "Memory with all page cache", |container| {
        let memory = container.used.memory?;
        Some(Sample::at(memory.usage_bytes?, memory.time))
    }),
    Metric::gauge("container_memory_rss", "Anonymous memory", |container| {
        let memory = container.used.memory?;
        Some(Sample::at(memory.rss_bytes?, memory.time))
    }),
    Metric::gauge("container_memory_cache", "Page cache", |container| {
        Some(Sample::untimed(counters(container)?.cache))
    }),
    Metric::gauge("container_memory_swap", "Swap in use", |container| {
        Some(Sample::untimed(counters(container)?.swap))
    }),
    Metric::gauge("container_fs_usage_bytes", "Bytes that the container has written", |container| {
        container.rootfs.map(|rootfs| Sample::at(rootfs.used_bytes, rootfs.time))
    }),
    Metric::counter("container_cpu_cfs_periods_total", "Elapsed CFS periods", |container| {
        Some(Sample::untimed(counters(container)?.periods))
    }),
    Metric::counter("container_cpu_cfs_throttled_periods_total", "Throttled CFS periods", |container| {
        Some(Sample::untimed(counters(container)?.throttled_periods))
    }),
    Metric::counter("container_cpu_cfs_throttled_seconds_total", "Time throttled", |container| {
        Some(Sample::seconds(counters(container)?.throttled_nanos))
    }),
    Metric::gauge("container_spec_cpu_period", "CFS period in microseconds", |container| {
        Some(Sample::untimed(counters(container)?.period))
    }),
    Metric::gauge("container_spec_cpu_quota", "CFS quota in microseconds", |container| {
        counters(container)?.quota.map(Sample::untimed)
    }),
    Metric::gauge("container_spec_memory_limit_bytes", "Memory limit; 0 for none", |container| {
        Some(Sample::untimed(container.cgroup.as_ref()?.memory_limit.unwrap_or(0)))
    }),
    Metric::counter("container_oom_events_total", "Processes killed for lack of memory", |container| {
        Some(Sample::untimed(counters(container)?.oom_kills))
    }),
    Metric::gauge("container_last_seen", "When the container was measured, since 1970", |container| {
        Some(Sample::untimed(container.used.cpu?.time.as_second()))
    }),
];

const PRESSURE: [Metric<ContainerSummary>; 6] = [
    Metric::counter(
        "container_pressure_cpu_stalled_seconds_total",
        "Time in which all tasks waited for CPU",
        |container| stall_time(container.used.cpu?.psi?.full),
    ),
    Metric::counter(
        "container_pressure_cpu_waiting_seconds_total",
        "Time in which some task waited for CPU",
        |container| stall_time(container.used.cpu?.psi?.some),
    ),
    Metric::counter(
        "container_pressure_memory_stalled_seconds_total",
        "Time in which all tasks waited for memory",
        |container| stall_time(container.used.memory?.psi?.full),
    ),
    Metric::counter(
        "container_pressure_memory_waiting_seconds_total",
        "Time in which some task waited for memory",
        |container| stall_time(container.used.memory?.psi?.some),
    ),
    Metric::counter(
        "container_pressure_io_stalled_seconds_total",
        "Time in which all tasks waited for I/O",
        |container| stall_time(container.used.io?.psi.full),
    ),
    Metric::counter(
        "container_pressure_io_waiting_seconds_total",
        "Time in which some task waited for I/O",
        |container| stall_time(container.used.io?.psi.some),
    ),
];

const BLOCK_IO: [Metric<BlockIoCounters>; 4] = [
    Metric::counter("container_fs_reads_total", "Reads completed", |io| Some(Sample::untimed(io.reads))),
    Metric::counter("container_fs_reads_bytes_total", "Bytes read", |io| {
        Some(Sample::untimed(io.read_bytes))
    }),
    Metric::counter("container_fs_writes_total", "Writes completed", |io| Some(Sample::untimed(io.writes))),
    Metric::counter("container_fs_writes_bytes_total", "Bytes written", |io| {
        Some(Sample::untimed(io.written_bytes))
    }),
];

const NETWORK: [Metric<InterfaceStats>; 8] = [
    Metric::counter("container_network_receive_bytes_total", "Bytes received", |link| {
        Some(Sample::untimed(link.rx_bytes))
    }),
    Metric::counter("container_network_receive_errors_total", "Errors while receiving", |link| {
        Some(Sample::untimed(link.rx_errors))
    }),
    Metric::counter("container_network_receive_packets_total", "Packets received", |link| {
        Some(Sample::untimed(link.rx_packets))
    }),
    Metric::counter("container_network_receive_packets_dropped_total", "Dropped while receiving", |link| {
        Some(Sample::untimed(link.rx_dropped))
    }),
    Metric::counter("container_network_transmit_bytes_total", "Bytes sent", |link| {
        Some(Sample::untimed(link.tx_bytes))
    }),
    Metric::counter("container_network_transmit_errors_total", "Errors while sending", |link| {
        Some(Sample::untimed(link.tx_errors))
    }),
    Metric::counter("container_network_transmit_packets_total", "Packets sent", |link| {
        Some(Sample::untimed(link.tx_packets))
    }),
    Metric::counter("container_network_transmit_packets_dropped_total", "Dropped while sending", |link| {
        Some(Sample::untimed(link.tx_dropped))
    }),
];

/// Renders the `/metrics/cadvisor` response.
pub(crate) fn cadvisor_metrics(text: &mut TextEncoder, summary: &Summary) {
    let containers = labeled_containers(summary, identity_labels);
    write_metrics(text, &CONTAINER, &containers);
    write_metrics(text, &DETAILS, &containers);
    write_metrics(text, &PRESSURE, &containers);

    let mut devices = Vec::new();
    for (labels, container) in &containers {
        let Some(counters) = counters(container) else { continue };
        for (device, io) in &counters.io {
            let labels = [labels.as_slice(), &[("device", device.as_str())]].concat();
            devices.push((labels, io));
        }
    }
    write_metrics(text, &BLOCK_IO, &devices);

    let links: Vec<_> = summary.pods.iter().flat_map(interfaces).collect();
    write_metrics(text, &NETWORK, &links);
}

fn counters(container: &ContainerSummary) -> Option<&CgroupCounters> {
    container.cgroup.as_ref().map(|cgroup| &cgroup.counters)
}

fn stall_time(stalls: PsiData) -> Option<Sample> {
    // The kernel counts stall time in microseconds.
    stalls.total.checked_mul(1000).map(Sample::seconds)
}

fn identity_labels(container: &ContainerSummary) -> MetricLabels<'_> {
    let mut labels = vec![("name", container.id.as_str()), ("image", &container.image)];
    if let Some(cgroup) = &container.cgroup {
        labels.push(("id", cgroup.path.as_str()));
    }
    labels
}

/// Returns a pod's network interfaces with their labels. cAdvisor reports them under the pause container, so
/// dashboards require non-empty `name` and `image` labels. The values used here stay the same across
/// container restarts.
fn interfaces(pod: &PodSummary) -> impl Iterator<Item = (MetricLabels<'_>, &InterfaceStats)> {
    pod.network.iter().flat_map(|network| &network.interfaces).map(|interface| {
        let pod_ref = &pod.pod_ref;
        let labels = [
            ("pod", pod_ref.name.as_str()),
            ("namespace", &pod_ref.namespace),
            ("interface", &interface.name),
            ("name", &pod_ref.uid),
            ("image", "pause"),
        ];
        (labels.into(), interface)
    })
}
