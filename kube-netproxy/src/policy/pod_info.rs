//! The pod data that NetworkPolicy evaluation needs.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Container, Pod};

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
        let pod_ips = status.iter().flat_map(|status| status.pod_ips.iter().flatten()).map(|ip| &ip.ip);
        let host_ips = status.iter().flat_map(|status| status.host_ips.iter().flatten()).map(|ip| &ip.ip);
        let parse = |ip: &String| ip.parse().ok();
        let mut ips: Vec<IpAddr> =
            pod_ips.chain(status.and_then(|status| status.pod_ip.as_ref())).filter_map(parse).collect();
        ips.sort_unstable();
        ips.dedup();
        Some(Self {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            labels: pod.metadata.labels.clone().unwrap_or_default(),
            ips,
            ports: spec
                .map(|spec| named_ports(spec.containers.iter().chain(sidecars(spec))))
                .unwrap_or_default(),
            node: spec.and_then(|spec| spec.node_name.clone()).unwrap_or_default(),
            node_ips: host_ips
                .chain(status.and_then(|status| status.host_ip.as_ref()))
                .filter_map(parse)
                .collect(),
            admitted: false,
            listed: true,
        })
    }
}

fn sidecars(spec: &k8s_openapi::api::core::v1::PodSpec) -> impl Iterator<Item = &Container> {
    let init_containers = spec.init_containers.iter().flatten();
    init_containers.filter(|container| container.restart_policy.as_deref() == Some("Always"))
}

fn named_ports<'a>(containers: impl Iterator<Item = &'a Container>) -> BTreeMap<(String, Protocol), u16> {
    let mut named = BTreeMap::new();
    for port in containers.flat_map(|container| container.ports.iter().flatten()) {
        let protocol = Protocol::parse(port.protocol.as_deref());
        if let (Some(name), Some(protocol), Ok(number)) =
            (&port.name, protocol, u16::try_from(port.container_port))
        {
            named.entry((name.clone(), protocol)).or_insert(number);
        }
    }
    named
}
