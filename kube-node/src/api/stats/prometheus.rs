//! The metrics that the kubelet serves, under upstream's names.

use jiff::Timestamp;
use kube_shared_telemetry::prometheus::MetricType::{self, Counter, Gauge};
use kube_shared_telemetry::prometheus::TextEncoder;

use super::summary::{ContainerSummary, CpuMemoryStats, FsStats, Summary};
use crate::seam::{ContainerState, ContainerStatus};

/// The labels of a time series.
pub(super) type MetricLabels<'a> = Vec<(&'static str, &'a str)>;
/// A sample's formatted value and its optional timestamp.
pub(super) type MetricSample = (String, Option<Timestamp>);
/// A metric's name, type, help text, and the function that reads its sample from a `T`.
pub(super) type MetricDef<T> = (&'static str, MetricType, &'static str, fn(&T) -> Option<MetricSample>);

const NODE: [MetricDef<CpuMemoryStats>; 3] = [
    ("node_cpu_usage_seconds_total", Counter, "[STABLE] CPU time used on the node", cpu),
    ("node_memory_working_set_bytes", Gauge, "[STABLE] Memory in use on the node", memory),
    ("node_swap_usage_bytes", Gauge, "[ALPHA] Swap in use on the node", swap),
];

pub(super) const CONTAINER: [MetricDef<ContainerSummary>; 3] = [
    ("container_cpu_usage_seconds_total", Counter, "[STABLE] CPU time used by the container", |c| {
        cpu(&c.used)
    }),
    ("container_memory_working_set_bytes", Gauge, "[STABLE] Memory in use by the container", |c| {
        memory(&c.used)
    }),
    (
        "container_start_time_seconds",
        Gauge,
        "[STABLE] When the container started, since 1970",
        start_time_sample,
    ),
];

const POD: [MetricDef<CpuMemoryStats>; 3] = [
    ("pod_cpu_usage_seconds_total", Counter, "[STABLE] CPU time used by the pod", cpu),
    ("pod_memory_working_set_bytes", Gauge, "[STABLE] Memory in use by the pod", memory),
    ("pod_swap_usage_bytes", Gauge, "[ALPHA] Swap in use by the pod", swap),
];

const CONTAINER_SWAP: [MetricDef<ContainerSummary>; 2] = [
    ("container_swap_usage_bytes", Gauge, "[ALPHA] Swap in use by the container", |c| swap(&c.used)),
    ("container_swap_limit_bytes", Gauge, "[ALPHA] The container's swap limit", |c| {
        let swap = c.used.swap?;
        Some(((swap.swap_available_bytes? + swap.swap_usage_bytes).to_string(), Some(swap.time)))
    }),
];

const VOLUME: [MetricDef<FsStats>; 6] = [
    ("kubelet_volume_stats_available_bytes", Gauge, "[ALPHA] Free bytes", |d| {
        untimed_sample(d.available_bytes)
    }),
    ("kubelet_volume_stats_capacity_bytes", Gauge, "[ALPHA] Size in bytes", |d| {
        untimed_sample(d.capacity_bytes)
    }),
    ("kubelet_volume_stats_inodes", Gauge, "[ALPHA] All inodes", |d| untimed_sample(d.inodes)),
    ("kubelet_volume_stats_inodes_free", Gauge, "[ALPHA] Free inodes", |d| untimed_sample(d.inodes_free)),
    ("kubelet_volume_stats_inodes_used", Gauge, "[ALPHA] Used inodes", |d| untimed_sample(d.inodes_used?)),
    ("kubelet_volume_stats_used_bytes", Gauge, "[ALPHA] Used bytes", |d| untimed_sample(d.used_bytes)),
];

#[expect(clippy::unnecessary_wraps, reason = "a metric's value may be unknown")]
pub(super) fn untimed_sample(value: u64) -> Option<MetricSample> {
    Some((value.to_string(), None))
}

/// Formats nanoseconds as seconds without losing precision.
pub(super) fn seconds(nanos: u64) -> String {
    format!("{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000)
}

fn cpu(used: &CpuMemoryStats) -> Option<MetricSample> {
    used.cpu.map(|cpu| (seconds(cpu.usage_core_nano_seconds), Some(cpu.time)))
}

fn memory(used: &CpuMemoryStats) -> Option<MetricSample> {
    used.memory.map(|memory| (memory.working_set_bytes.to_string(), Some(memory.time)))
}

fn swap(used: &CpuMemoryStats) -> Option<MetricSample> {
    used.swap.map(|swap| (swap.swap_usage_bytes.to_string(), Some(swap.time)))
}

fn start_time_sample(container: &ContainerSummary) -> Option<MetricSample> {
    let nanos = u64::try_from(container.start_time.as_nanosecond()).ok().filter(|nanos| *nanos > 0)?;
    Some((seconds(nanos), None))
}

/// Writes each metric with one sample for every item that has a value for it.
pub(super) fn write_metrics<T>(
    text: &mut TextEncoder,
    metrics: &[MetricDef<T>],
    items: &[(MetricLabels<'_>, &T)],
) {
    for (name, kind, help, measure) in metrics {
        let mut values = items.iter().filter_map(|(labels, item)| Some((labels, measure(item)?))).peekable();
        if values.peek().is_some() {
            text.family(name, *kind, help);
        }
        values.for_each(|(labels, (value, at))| match at {
            Some(at) => text.sample_at(labels, value, at.as_millisecond()),
            None => text.sample(labels, value),
        });
    }
}

/// Returns every container with its `container`, `pod` and `namespace` labels, plus those from `extra_labels`.
pub(super) fn labeled_containers<'a>(
    summary: &'a Summary,
    extra_labels: fn(&'a ContainerSummary) -> MetricLabels<'a>,
) -> Vec<(MetricLabels<'a>, &'a ContainerSummary)> {
    let of_pod = |pod: &'a super::summary::PodSummary| {
        pod.containers.iter().map(move |container| {
            let mut labels = vec![
                ("container", container.name.as_str()),
                ("pod", &pod.pod_ref.name),
                ("namespace", &pod.pod_ref.namespace),
            ];
            labels.extend(extra_labels(container));
            (labels, container)
        })
    };
    summary.pods.iter().flat_map(of_pod).collect()
}

/// Renders `/metrics/resource`, which autoscaling relies on. Without a summary, only the scrape error metrics
/// are written.
pub(crate) fn resource_metrics(text: &mut TextEncoder, summary: Option<&Summary>) {
    if let Some(summary) = summary {
        write_metrics(text, &NODE, &[(Vec::new(), &summary.node.used)]);
        let containers = labeled_containers(summary, |_| Vec::new());
        write_metrics(text, &CONTAINER, &containers);
        write_metrics(text, &CONTAINER_SWAP, &containers);
        let pods = summary.pods.iter().map(|pod| {
            (vec![("pod", pod.pod_ref.name.as_str()), ("namespace", &pod.pod_ref.namespace)], &pod.used)
        });
        write_metrics(text, &POD, &pods.collect::<Vec<_>>());
    }
    let failed = u8::from(summary.is_none());
    for (name, help) in [
        ("resource_scrape_error", "[STABLE] 1 if the node could not be measured, else 0"),
        ("scrape_error", "[ALPHA] (Deprecated since 1.29.0) 1 if the node could not be measured, else 0"),
    ] {
        text.single(name, Gauge, help, failed);
    }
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
    let claims = summary.pods.iter().flat_map(|pod| &pod.volume).filter_map(|volume| {
        let claim = volume.claim.as_ref()?;
        Some((
            vec![("namespace", claim.namespace.as_str()), ("persistentvolumeclaim", &claim.name)],
            &volume.disk,
        ))
    });
    write_metrics(text, &VOLUME, &claims.collect::<Vec<_>>());
}
