//! `/metrics/cadvisor`: cAdvisor's series, with the labels that dashboards select on.
//!
//! There are series of containers and of the networks of pods. cAdvisor's sums for the cgroups above containers, which dashboards filter out, are not here.

use kube_node_host::cgroup::{BlockIo, Counters};

use super::pages::{CONTAINER, Labels, Measured, Metric, containers, plain, write};
use super::summary::{Container, Interface, Pod, Summary};
use super::text::{
    Kind::{Counter, Gauge},
    Text, seconds,
};

const DETAILS: [Metric<Container>; 12] = [
    ("container_memory_usage_bytes", Gauge, "Memory with all page cache", |c| {
        c.used.memory.and_then(|memory| Some((memory.usage_bytes?.to_string(), Some(memory.time))))
    }),
    ("container_memory_rss", Gauge, "Anonymous memory", |c| {
        c.used.memory.and_then(|memory| Some((memory.rss_bytes?.to_string(), Some(memory.time))))
    }),
    ("container_memory_cache", Gauge, "Page cache", |c| counter(c, |all| Some(all.cache))),
    ("container_memory_swap", Gauge, "Swap in use", |c| counter(c, |all| Some(all.swap))),
    ("container_fs_usage_bytes", Gauge, "Bytes that the container has written", |c| {
        c.rootfs.map(|disk| (disk.used_bytes.to_string(), Some(disk.time)))
    }),
    ("container_cpu_cfs_periods_total", Counter, "Elapsed CFS periods", |c| {
        counter(c, |all| Some(all.periods))
    }),
    ("container_cpu_cfs_throttled_periods_total", Counter, "Throttled CFS periods", |c| {
        counter(c, |all| Some(all.throttled_periods))
    }),
    ("container_cpu_cfs_throttled_seconds_total", Counter, "Time throttled", |c| {
        Some((seconds(c.cgroup.as_ref()?.counters.throttled_nanos), None))
    }),
    ("container_spec_cpu_period", Gauge, "CFS period in microseconds", |c| {
        counter(c, |all| Some(all.period))
    }),
    ("container_spec_cpu_quota", Gauge, "CFS quota in microseconds", |c| counter(c, |all| all.quota)),
    ("container_spec_memory_limit_bytes", Gauge, "Memory limit; 0 for none", |c| {
        plain(c.cgroup.as_ref()?.memory_limit.unwrap_or(0))
    }),
    ("container_last_seen", Gauge, "When the container was measured, since 1970", |c| {
        Some((c.used.cpu?.time.as_second().to_string(), None))
    }),
];

const BLOCK_IO: [Metric<BlockIo>; 4] = [
    ("container_fs_reads_total", Counter, "Reads completed", |io| plain(io.reads)),
    ("container_fs_reads_bytes_total", Counter, "Bytes read", |io| plain(io.read_bytes)),
    ("container_fs_writes_total", Counter, "Writes completed", |io| plain(io.writes)),
    ("container_fs_writes_bytes_total", Counter, "Bytes written", |io| plain(io.written_bytes)),
];

const NETWORK: [Metric<Interface>; 8] = [
    ("container_network_receive_bytes_total", Counter, "Bytes received", |i| plain(i.rx_bytes)),
    ("container_network_receive_errors_total", Counter, "Errors while receiving", |i| plain(i.rx_errors)),
    ("container_network_receive_packets_total", Counter, "Packets received", |i| plain(i.packets[0])),
    ("container_network_receive_packets_dropped_total", Counter, "Dropped while receiving", |i| {
        plain(i.dropped[0])
    }),
    ("container_network_transmit_bytes_total", Counter, "Bytes sent", |i| plain(i.tx_bytes)),
    ("container_network_transmit_errors_total", Counter, "Errors while sending", |i| plain(i.tx_errors)),
    ("container_network_transmit_packets_total", Counter, "Packets sent", |i| plain(i.packets[1])),
    ("container_network_transmit_packets_dropped_total", Counter, "Dropped while sending", |i| {
        plain(i.dropped[1])
    }),
];

/// The page.
pub(crate) fn cadvisor(summary: &Summary) -> String {
    let (mut text, containers) = (Text::default(), containers(summary, identity));
    write(&mut text, &CONTAINER, &containers);
    write(&mut text, &DETAILS, &containers);
    let devices = containers.iter().flat_map(|(labels, container)| {
        let io = container.cgroup.iter().flat_map(|cgroup| &cgroup.counters.io);
        io.map(move |(device, io)| ([&labels[..], &[("device", device.as_str())]].concat(), io))
    });
    write(&mut text, &BLOCK_IO, &devices.collect::<Vec<_>>());
    write(&mut text, &NETWORK, &summary.pods.iter().flat_map(interfaces).collect::<Vec<_>>());
    text.finish()
}

fn counter(container: &Container, which: fn(&Counters) -> Option<u64>) -> Option<Measured> {
    plain(which(&container.cgroup.as_ref()?.counters)?)
}

fn identity(container: &Container) -> Labels<'_> {
    let mut labels = vec![("name", container.id.as_str()), ("image", &container.image)];
    labels.extend(container.cgroup.as_ref().map(|cgroup| ("id", cgroup.path.as_str())));
    labels
}

/// cAdvisor has these under the pause container, so dashboards ask for some `name` and `image`. Here they are ones that outlast a container's restart.
fn interfaces(pod: &Pod) -> impl Iterator<Item = (Labels<'_>, &Interface)> {
    pod.network.iter().flat_map(|network| &network.interfaces).map(|interface| {
        let whose = &pod.pod_ref;
        let labels = [
            ("pod", whose.name.as_str()),
            ("namespace", &whose.namespace),
            ("interface", &interface.name),
            ("name", &whose.uid),
            ("image", "pause"),
        ];
        (labels.into(), interface)
    })
}
