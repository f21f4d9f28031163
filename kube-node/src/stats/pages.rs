//! The metrics that the kubelet serves, under upstream's names.

use jiff::Timestamp;

use super::summary::{Container, Disk, Summary, Used};
use super::text::{
    Kind::{self, Counter, Gauge},
    Text, seconds,
};
use crate::seam::{ContainerState, ContainerStatus};

/// Who is measured.
pub(super) type Labels<'a> = Vec<(&'static str, &'a str)>;
/// A value as text, and when it was measured.
pub(super) type Measured = (String, Option<Timestamp>);
/// A metric's name, type and description, and how much of it something has.
pub(super) type Metric<T> = (&'static str, Kind, &'static str, fn(&T) -> Option<Measured>);

const NODE: [Metric<Used>; 2] = [
    ("node_cpu_usage_seconds_total", Counter, "[STABLE] CPU time used on the node", cpu),
    ("node_memory_working_set_bytes", Gauge, "[STABLE] Memory in use on the node", memory),
];

pub(super) const CONTAINER: [Metric<Container>; 3] = [
    ("container_cpu_usage_seconds_total", Counter, "[STABLE] CPU time used by the container", |c| {
        cpu(&c.used)
    }),
    ("container_memory_working_set_bytes", Gauge, "[STABLE] Memory in use by the container", |c| {
        memory(&c.used)
    }),
    ("container_start_time_seconds", Gauge, "[STABLE] When the container started, since 1970", start),
];

const POD: [Metric<Used>; 2] = [
    ("pod_cpu_usage_seconds_total", Counter, "[STABLE] CPU time used by the pod", cpu),
    ("pod_memory_working_set_bytes", Gauge, "[STABLE] Memory in use by the pod", memory),
];

const VOLUME: [Metric<Disk>; 6] = [
    ("kubelet_volume_stats_available_bytes", Gauge, "[ALPHA] Free bytes", |d| plain(d.available_bytes)),
    ("kubelet_volume_stats_capacity_bytes", Gauge, "[ALPHA] Size in bytes", |d| plain(d.capacity_bytes)),
    ("kubelet_volume_stats_inodes", Gauge, "[ALPHA] All inodes", |d| plain(d.inodes)),
    ("kubelet_volume_stats_inodes_free", Gauge, "[ALPHA] Free inodes", |d| plain(d.inodes_free)),
    ("kubelet_volume_stats_inodes_used", Gauge, "[ALPHA] Used inodes", |d| plain(d.inodes_used?)),
    ("kubelet_volume_stats_used_bytes", Gauge, "[ALPHA] Used bytes", |d| plain(d.used_bytes)),
];

#[expect(clippy::unnecessary_wraps, reason = "a metric's value may be unknown")]
pub(super) fn plain(value: u64) -> Option<Measured> {
    Some((value.to_string(), None))
}

fn cpu(used: &Used) -> Option<Measured> {
    used.cpu.map(|cpu| (seconds(cpu.usage_core_nano_seconds), Some(cpu.time)))
}

fn memory(used: &Used) -> Option<Measured> {
    used.memory.map(|memory| (memory.working_set_bytes.to_string(), Some(memory.time)))
}

fn start(container: &Container) -> Option<Measured> {
    let nanos = u64::try_from(container.start_time.as_nanosecond()).ok().filter(|nanos| *nanos > 0)?;
    Some((seconds(nanos), None))
}

/// Writes each metric with everything that has it.
pub(super) fn write<T>(text: &mut Text, metrics: &[Metric<T>], of: &[(Labels<'_>, &T)]) {
    for (name, kind, help, measure) in metrics {
        let mut values = of.iter().filter_map(|(labels, one)| Some((labels, measure(one)?))).peekable();
        if values.peek().is_some() {
            text.metric(name, *kind, help);
        }
        values.for_each(|(labels, (value, at))| text.value(name, labels, value, at));
    }
}

/// Every container, with these labels besides those that say whose it is.
pub(super) fn containers<'a>(
    summary: &'a Summary,
    more: fn(&'a Container) -> Labels<'a>,
) -> Vec<(Labels<'a>, &'a Container)> {
    let of_pod = |pod: &'a super::summary::Pod| {
        pod.containers.iter().map(move |container| {
            let mut labels = vec![
                ("container", container.name.as_str()),
                ("pod", &pod.pod_ref.name),
                ("namespace", &pod.pod_ref.namespace),
            ];
            labels.extend(more(container));
            (labels, container)
        })
    };
    summary.pods.iter().flat_map(of_pod).collect()
}

/// `/metrics/resource`: what autoscalers go by. Where the node could not be measured, nothing but that.
pub(crate) fn resource(summary: Option<&Summary>) -> String {
    let mut text = Text::default();
    if let Some(summary) = summary {
        write(&mut text, &NODE, &[(Vec::new(), &summary.node.used)]);
        write(&mut text, &CONTAINER, &containers(summary, |_| Vec::new()));
        let pods = summary.pods.iter().map(|pod| {
            (vec![("pod", pod.pod_ref.name.as_str()), ("namespace", &pod.pod_ref.namespace)], &pod.used)
        });
        write(&mut text, &POD, &pods.collect::<Vec<_>>());
    }
    let failed = u8::from(summary.is_none());
    for (name, help) in [
        ("resource_scrape_error", "[STABLE] 1 if the node could not be measured, else 0"),
        ("scrape_error", "[ALPHA] (Deprecated since 1.29.0) 1 if the node could not be measured, else 0"),
    ] {
        text.metric(name, Gauge, help);
        text.value(name, &[], failed, None);
    }
    text.finish()
}

/// `/metrics`: the kubelet itself, and the claims that its pods use.
pub(crate) fn kubelet(summary: &Summary, known: &[ContainerStatus]) -> String {
    let mut text = Text::default();
    text.metric("kubelet_node_name", Gauge, "[ALPHA] The node's name; always 1");
    text.value("kubelet_node_name", &[("node", &summary.node.node_name)], 1, None);
    text.metric("kubelet_running_containers", Gauge, "[ALPHA] Containers by state");
    for (name, state) in [
        ("created", ContainerState::Created),
        ("exited", ContainerState::Exited),
        ("running", ContainerState::Running),
        ("unknown", ContainerState::Unknown),
    ] {
        let there = known.iter().filter(|container| container.state == state).count();
        text.value("kubelet_running_containers", &[("container_state", name)], there, None);
    }
    text.metric("kubelet_running_pods", Gauge, "[ALPHA] Pods with a container that runs");
    text.value("kubelet_running_pods", &[], summary.pods.len(), None);
    let claims = summary.pods.iter().flat_map(|pod| &pod.volume).filter_map(|volume| {
        let claim = volume.claim.as_ref()?;
        Some((
            vec![("namespace", claim.namespace.as_str()), ("persistentvolumeclaim", &claim.name)],
            &volume.disk,
        ))
    });
    write(&mut text, &VOLUME, &claims.collect::<Vec<_>>());
    text.finish()
}
