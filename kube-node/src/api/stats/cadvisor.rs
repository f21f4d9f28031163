//! The `/metrics/cadvisor` endpoint: cAdvisor's series, with the labels that dashboards select on.
//!
//! Series exist for containers and for pod networks. cAdvisor's aggregates for parent cgroups, which
//! dashboards filter out, are omitted.

use kube_node_host::cgroup::{BlockIoCounters, CgroupCounters, PsiData};
use kube_shared_telemetry::prometheus::MetricType::{Counter, Gauge};
use kube_shared_telemetry::prometheus::TextEncoder;

use super::prometheus::{
    CONTAINER, MetricDef, MetricLabels, MetricSample, labeled_containers, seconds, untimed_sample,
    write_metrics,
};
use super::summary::{ContainerSummary, InterfaceStats, PodSummary, Summary};

const DETAILS: [MetricDef<ContainerSummary>; 13] = [
    ("container_memory_usage_bytes", Gauge, "Memory with all page cache", |c| {
        c.used.memory.and_then(|memory| Some((memory.usage_bytes?.to_string(), Some(memory.time))))
    }),
    ("container_memory_rss", Gauge, "Anonymous memory", |c| {
        c.used.memory.and_then(|memory| Some((memory.rss_bytes?.to_string(), Some(memory.time))))
    }),
    ("container_memory_cache", Gauge, "Page cache", |c| cgroup_counter(c, |all| Some(all.cache))),
    ("container_memory_swap", Gauge, "Swap in use", |c| cgroup_counter(c, |all| Some(all.swap))),
    ("container_fs_usage_bytes", Gauge, "Bytes that the container has written", |c| {
        c.rootfs.map(|disk| (disk.used_bytes.to_string(), Some(disk.time)))
    }),
    ("container_cpu_cfs_periods_total", Counter, "Elapsed CFS periods", |c| {
        cgroup_counter(c, |all| Some(all.periods))
    }),
    ("container_cpu_cfs_throttled_periods_total", Counter, "Throttled CFS periods", |c| {
        cgroup_counter(c, |all| Some(all.throttled_periods))
    }),
    ("container_cpu_cfs_throttled_seconds_total", Counter, "Time throttled", |c| {
        Some((seconds(c.cgroup.as_ref()?.counters.throttled_nanos), None))
    }),
    ("container_spec_cpu_period", Gauge, "CFS period in microseconds", |c| {
        cgroup_counter(c, |all| Some(all.period))
    }),
    ("container_spec_cpu_quota", Gauge, "CFS quota in microseconds", |c| cgroup_counter(c, |all| all.quota)),
    ("container_spec_memory_limit_bytes", Gauge, "Memory limit; 0 for none", |c| {
        untimed_sample(c.cgroup.as_ref()?.memory_limit.unwrap_or(0))
    }),
    ("container_oom_events_total", Counter, "Processes killed for lack of memory", |c| {
        cgroup_counter(c, |all| Some(all.oom_kills))
    }),
    ("container_last_seen", Gauge, "When the container was measured, since 1970", |c| {
        Some((c.used.cpu?.time.as_second().to_string(), None))
    }),
];

const PRESSURE: [MetricDef<ContainerSummary>; 6] = [
    (
        "container_pressure_cpu_stalled_seconds_total",
        Counter,
        "Time in which all tasks waited for CPU",
        |c| stall_time(c.used.cpu?.psi?.full),
    ),
    (
        "container_pressure_cpu_waiting_seconds_total",
        Counter,
        "Time in which some task waited for CPU",
        |c| stall_time(c.used.cpu?.psi?.some),
    ),
    (
        "container_pressure_memory_stalled_seconds_total",
        Counter,
        "Time in which all tasks waited for memory",
        |c| stall_time(c.used.memory?.psi?.full),
    ),
    (
        "container_pressure_memory_waiting_seconds_total",
        Counter,
        "Time in which some task waited for memory",
        |c| stall_time(c.used.memory?.psi?.some),
    ),
    ("container_pressure_io_stalled_seconds_total", Counter, "Time in which all tasks waited for I/O", |c| {
        stall_time(c.used.io?.psi.full)
    }),
    ("container_pressure_io_waiting_seconds_total", Counter, "Time in which some task waited for I/O", |c| {
        stall_time(c.used.io?.psi.some)
    }),
];

const BLOCK_IO: [MetricDef<BlockIoCounters>; 4] = [
    ("container_fs_reads_total", Counter, "Reads completed", |io| untimed_sample(io.reads)),
    ("container_fs_reads_bytes_total", Counter, "Bytes read", |io| untimed_sample(io.read_bytes)),
    ("container_fs_writes_total", Counter, "Writes completed", |io| untimed_sample(io.writes)),
    ("container_fs_writes_bytes_total", Counter, "Bytes written", |io| untimed_sample(io.written_bytes)),
];

const NETWORK: [MetricDef<InterfaceStats>; 8] = [
    ("container_network_receive_bytes_total", Counter, "Bytes received", |i| untimed_sample(i.rx_bytes)),
    ("container_network_receive_errors_total", Counter, "Errors while receiving", |i| {
        untimed_sample(i.rx_errors)
    }),
    ("container_network_receive_packets_total", Counter, "Packets received", |i| {
        untimed_sample(i.packets[0])
    }),
    ("container_network_receive_packets_dropped_total", Counter, "Dropped while receiving", |i| {
        untimed_sample(i.dropped[0])
    }),
    ("container_network_transmit_bytes_total", Counter, "Bytes sent", |i| untimed_sample(i.tx_bytes)),
    ("container_network_transmit_errors_total", Counter, "Errors while sending", |i| {
        untimed_sample(i.tx_errors)
    }),
    ("container_network_transmit_packets_total", Counter, "Packets sent", |i| untimed_sample(i.packets[1])),
    ("container_network_transmit_packets_dropped_total", Counter, "Dropped while sending", |i| {
        untimed_sample(i.dropped[1])
    }),
];

/// Renders the `/metrics/cadvisor` response.
pub(crate) fn cadvisor_metrics(text: &mut TextEncoder, summary: &Summary) {
    let containers = labeled_containers(summary, identity_labels);
    write_metrics(text, &CONTAINER, &containers);
    write_metrics(text, &DETAILS, &containers);
    write_metrics(text, &PRESSURE, &containers);
    let devices = containers.iter().flat_map(|(labels, container)| {
        let io = container.cgroup.iter().flat_map(|cgroup| &cgroup.counters.io);
        io.map(move |(device, io)| ([&labels[..], &[("device", device.as_str())]].concat(), io))
    });
    write_metrics(text, &BLOCK_IO, &devices.collect::<Vec<_>>());
    write_metrics(text, &NETWORK, &summary.pods.iter().flat_map(interfaces).collect::<Vec<_>>());
}

fn cgroup_counter(
    container: &ContainerSummary,
    select: fn(&CgroupCounters) -> Option<u64>,
) -> Option<MetricSample> {
    untimed_sample(select(&container.cgroup.as_ref()?.counters)?)
}

fn stall_time(stalls: PsiData) -> Option<MetricSample> {
    Some((seconds(stalls.total.checked_mul(1000)?), None))
}

fn identity_labels(container: &ContainerSummary) -> MetricLabels<'_> {
    let mut labels = vec![("name", container.id.as_str()), ("image", &container.image)];
    labels.extend(container.cgroup.as_ref().map(|cgroup| ("id", cgroup.path.as_str())));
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
