//! The pod data that NetworkPolicy evaluation needs.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, PodStatus};
use kube_ctrl_informer::Field;

use crate::Protocol;

/// A pod's namespace, labels, IPs, named ports and node, as used by NetworkPolicies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PodInfo {
    pub(super) namespace: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) ips: Vec<IpAddr>,
    pub(super) ports: BTreeMap<(String, Protocol), u16>,
    pub(super) node: String,
    /// The IPs of the pod's node.
    pub(super) node_ips: Vec<IpAddr>,
    /// Whether the pod's IPs were reported locally during its network setup and are not in the pod's status yet.
    pub(super) admitted: bool,
    /// Whether the pod has been seen in the API server's list or watch.
    pub(super) listed: bool,
}

impl PodInfo {
    /// Extracts the data that NetworkPolicies need from a pod. Returns `None` for a pod without its own
    /// network: a `hostNetwork` pod or a terminated pod.
    pub(super) fn from_pod(pod: &Pod) -> Option<Self> {
        let spec = pod.spec.as_ref();
        let status = pod.status.as_ref();
        let terminated =
            matches!(status.and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"));
        if terminated || spec.is_some_and(|spec| spec.host_network == Some(true)) {
            return None;
        }

        let mut ips = status.map(pod_ips).unwrap_or_default();
        ips.sort_unstable();
        ips.dedup();
        Some(Self {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            labels: pod.metadata.labels.clone().unwrap_or_default(),
            ips,
            ports: spec.map(named_ports).unwrap_or_default(),
            node: spec.and_then(|spec| spec.node_name.clone()).unwrap_or_default(),
            node_ips: status.map(host_ips).unwrap_or_default(),
            admitted: false,
            listed: true,
        })
    }
}

fn pod_ips(status: &PodStatus) -> Vec<IpAddr> {
    let listed = status.pod_ips.items().iter().map(|entry| &entry.ip);
    listed.chain(&status.pod_ip).filter_map(|ip| ip.parse().ok()).collect()
}

fn host_ips(status: &PodStatus) -> Vec<IpAddr> {
    let listed = status.host_ips.items().iter().map(|entry| &entry.ip);
    listed.chain(&status.host_ip).filter_map(|ip| ip.parse().ok()).collect()
}

fn sidecars(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    let init_containers = spec.init_containers.items().iter();
    init_containers.filter(|container| container.restart_policy.as_deref() == Some("Always"))
}

/// Returns the number of each named port. Of two ports with the same name and protocol, the first counts.
fn named_ports(spec: &PodSpec) -> BTreeMap<(String, Protocol), u16> {
    let mut named = BTreeMap::new();
    for container in spec.containers.iter().chain(sidecars(spec)) {
        for port in container.ports.items() {
            if let Some(name) = &port.name
                && let Some(protocol) = Protocol::parse(port.protocol.as_deref())
                && let Ok(number) = u16::try_from(port.container_port)
            {
                named.entry((name.clone(), protocol)).or_insert(number);
            }
        }
    }
    named
}
