//! The metrics that the kubelet serves, under upstream's names.

use jiff::Timestamp;
use kube_shared_telemetry::prometheus::MetricType::{self, Counter, Gauge};
use kube_shared_telemetry::prometheus::TextEncoder;

use super::summary::{ContainerSummary, CpuMemoryStats, FsStats, Summary};
use crate::seam::{ContainerState, ContainerStatus};

/// The labels of a time series.
pub(super) type MetricLabels<'a> = Vec<(&'static str, &'a str)>;

/// A formatted value of a time series.
pub(super) struct Sample {
    value: String,
    /// The time of the measurement. Without it, Prometheus uses the time of the scrape.
    time: Option<Timestamp>,
}

impl Sample {
    pub(super) fn at(value: impl ToString, time: Timestamp) -> Self {
        Self { value: value.to_string(), time: Some(time) }
    }

    pub(super) fn untimed(value: impl ToString) -> Self {
        Self { value: value.to_string(), time: None }
    }

    /// Formats nanoseconds as seconds without losing precision.
    pub(super) fn seconds(nanos: u64) -> Self {
        Self { value: format!("{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000), time: None }
    }
}

/// A metric whose samples are read from items of type `T`.
pub(super) struct Metric<T> {
    name: &'static str,
    kind: MetricType,
    help: &'static str,
    /// Returns an item's sample, or `None` if its value is unknown.
    read: fn(&T) -> Option<Sample>,
}

impl<T> Metric<T> {
    pub(super) const fn counter(
        name: &'static str,
        help: &'static str,
        read: fn(&T) -> Option<Sample>,
    ) -> Self {
        Self { name, kind: Counter, help, read }
    }

    pub(super) const fn gauge(
        name: &'static str,
        help: &'static str,
        read: fn(&T) -> Option<Sample>,
    ) -> Self {
        Self { name, kind: Gauge, help, read }
    }
}

const NODE: [Metric<CpuMemoryStats>; 3] = [
    Metric::counter("node_cpu_usage_seconds_total", "[STABLE] CPU time used on the node", cpu),
    Metric::gauge("node_memory_working_set_bytes", "[STABLE] Memory in use on the node", memory),
    Metric::gauge("node_swap_usage_bytes", "[ALPHA] Swap in use on the node", swap),
];

pub(super) const CONTAINER: [Metric<ContainerSummary>; 3] = [
    Metric::counter("container_cpu_usage_seconds_total", "[STABLE] CPU time used by the container", |c| {
        cpu(&c.used)
    }),
    Metric::gauge("container_memory_working_set_bytes", "[STABLE] Memory in use by the container", |c| {
        memory(&c.used)
    }),
    Metric::gauge(
        "container_start_time_seconds",
        "[STABLE] When the container started, since 1970",
        start_time,
    ),
];

const POD: [Metric<CpuMemoryStats>; 3] = [
    Metric::counter("pod_cpu_usage_seconds_total", "[STABLE] CPU time used by the pod", cpu),
    Metric::gauge("pod_memory_working_set_bytes", "[STABLE] Memory in use by the pod", memory),
    Metric::gauge("pod_swap_usage_bytes", "[ALPHA] Swap in use by the pod", swap),
];

const CONTAINER_SWAP: [Metric<ContainerSummary>; 2] = [
    Metric::gauge("container_swap_usage_bytes", "[ALPHA] Swap in use by the container", |c| swap(&c.used)),
    Metric::gauge("container_swap_limit_bytes", "[ALPHA] The container's swap limit", swap_limit),
];

const VOLUME: [Metric<FsStats>; 6] = [
    Metric::gauge("kubelet_volume_stats_available_bytes", "[ALPHA] Free bytes", |fs| {
        Some(Sample::untimed(fs.available_bytes))
    }),
    Metric::gauge("kubelet_volume_stats_capacity_bytes", "[ALPHA] Size in bytes", |fs| {
        Some(Sample::untimed(fs.capacity_bytes))
    }),
    Metric::gauge("kubelet_volume_stats_inodes", "[ALPHA] All inodes", |fs| Some(Sample::untimed(fs.inodes))),
    Metric::gauge("kubelet_volume_stats_inodes_free", "[ALPHA] Free inodes", |fs| {
        Some(Sample::untimed(fs.inodes_free))
    }),
    Metric::gauge("kubelet_volume_stats_inodes_used", "[ALPHA] Used inodes", |fs| {
        fs.inodes_used.map(Sample::untimed)
    }),
    Metric::gauge("kubelet_volume_stats_used_bytes", "[ALPHA] Used bytes", |fs| {
        Some(Sample::untimed(fs.used_bytes))
    }),
];

/// Renders `/metrics/resource`, which autoscaling relies on. Without a summary, only the scrape error metrics
/// are written.
pub(crate) fn resource_metrics(text: &mut TextEncoder, summary: Option<&Summary>) {
    if let Some(summary) = summary {
        write_metrics(text, &NODE, &[(Vec::new(), &summary.node.used)]);

        let containers = labeled_containers(summary, |_| Vec::new());
        write_metrics(text, &CONTAINER, &containers);
        write_metrics(text, &CONTAINER_SWAP, &containers);

        let pods = summary.pods.iter().map(|pod| {
            let labels = vec![("pod", pod.pod_ref.name.as_str()), ("namespace", &pod.pod_ref.namespace)];
            (labels, &pod.used)
        });
        write_metrics(text, &POD, &pods.collect::<Vec<_>>());
    }

    let failed = u8::from(summary.is_none());
    let help = "[STABLE] 1 if the node could not be measured, else 0";
    text.single("resource_scrape_error", Gauge, help, failed);
    let help = "[ALPHA] (Deprecated since 1.29.0) 1 if the node could not be measured, else 0";
    text.single("scrape_error", Gauge, help, failed);
}

/// Renders `/metrics`: the kubelet's own metrics, and the volume stats of its pods' PVCs.
pub(crate) fn kubelet_metrics(text: &mut TextEncoder, summary: &Summary, statuses: &[ContainerStatus]) {
    text.family("kubelet_node_name", Gauge, "[ALPHA] The node's name; always 1");
    text.sample(&[("node", &summary.node.node_name)], 1);

    text.family("kubelet_running_containers", Gauge, "[ALPHA] Containers by state");
    for (name, state) in [
        ("created", ContainerState::Created),
        ("exited", ContainerState::Exited),
        ("running", ContainerState::Running),
        ("unknown", ContainerState::Unknown),
    ] {
        let count = statuses.iter().filter(|container| container.state == state).count();
        text.sample(&[("container_state", name)], count);
    }
    text.single("kubelet_running_pods", Gauge, "[ALPHA] Pods with a container that runs", summary.pods.len());

    let mut claims = Vec::new();
    for volume in summary.pods.iter().flat_map(|pod| &pod.volume) {
        if let Some(claim) = &volume.claim {
            let labels =
                vec![("namespace", claim.namespace.as_str()), ("persistentvolumeclaim", &claim.name)];
            claims.push((labels, &volume.disk));
        }
    }
    write_metrics(text, &VOLUME, &claims);
}

/// Writes each metric with one sample for every item that has a value for it. A metric without samples is omitted.
pub(super) fn write_metrics<T>(
    text: &mut TextEncoder,
    metrics: &[Metric<T>],
    items: &[(MetricLabels<'_>, &T)],
) {
    for Metric { name, kind, help, read } in metrics {
        let mut samples = items.iter().filter_map(|(labels, item)| Some((labels, read(item)?))).peekable();
        if samples.peek().is_some() {
            text.family(name, *kind, help);
        }

        for (labels, sample) in samples {
            match sample.time {
                Some(time) => text.sample_at(labels, sample.value, time.as_millisecond()),
                None => text.sample(labels, sample.value),
            }
        }
    }
}

/// Returns every container with its `container`, `pod` and `namespace` labels, plus those from `extra_labels`.
pub(super) fn labeled_containers<'a>(
    summary: &'a Summary,
    extra_labels: fn(&'a ContainerSummary) -> MetricLabels<'a>,
) -> Vec<(MetricLabels<'a>, &'a ContainerSummary)> {
    let mut labeled = Vec::new();
    for pod in &summary.pods {
        for container in &pod.containers {
            let mut labels = vec![
                ("container", container.name.as_str()),
                ("pod", &pod.pod_ref.name),
                ("namespace", &pod.pod_ref.namespace),
            ];
            labels.extend(extra_labels(container));
            labeled.push((labels, container));
        }
    }
    labeled
}

fn cpu(used: &CpuMemoryStats) -> Option<Sample> {
    used.cpu.map(|cpu| Sample { time: Some(cpu.time), ..Sample::seconds(cpu.usage_core_nano_seconds) })
}

fn memory(used: &CpuMemoryStats) -> Option<Sample> {
    used.memory.map(|memory| Sample::at(memory.working_set_bytes, memory.time))
}

fn swap(used: &CpuMemoryStats) -> Option<Sample> {
    used.swap.map(|swap| Sample::at(swap.swap_usage_bytes, swap.time))
}

fn swap_limit(container: &ContainerSummary) -> Option<Sample> {
    let swap = container.used.swap?;
    Some(Sample::at(swap.swap_available_bytes? + swap.swap_usage_bytes, swap.time))
}

fn start_time(container: &ContainerSummary) -> Option<Sample> {
    match u64::try_from(container.start_time.as_nanosecond()) {
        Ok(0) | Err(_) => None,
        Ok(nanos) => Some(Sample::seconds(nanos)),
    }
}
