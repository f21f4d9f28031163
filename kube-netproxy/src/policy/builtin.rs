//! The built-in cluster DNS and ingress proxy. They run as node processes, but policies treat them as pods
//! in `kube-system`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::discovery::v1::{EndpointPort, EndpointSlice};
use kube::ResourceExt;
use kube_ctrl_informer::Field;

use super::pod_info::PodInfo;
use crate::Protocol;

pub(super) const NAMESPACE: &str = "kube-system";
/// The label of the EndpointSlices that publish the built-in components' addresses and ports, and its value.
pub(super) const MANAGED_BY_LABEL: &str = "endpointslice.kubernetes.io/managed-by";
pub(super) const MANAGER: &str = "cluster";

/// The ingress proxy's own label.
pub(super) const INGRESS_APP_LABEL: (&str, &str) = ("k8s-app", "ingress");
/// The labels of the ingress proxy: its own, and those that policies written for ingress-nginx select.
pub(super) const INGRESS_LABELS: &[(&str, &str)] = &[
    INGRESS_APP_LABEL,
    ("app.kubernetes.io/name", "ingress-nginx"),
    ("app.kubernetes.io/component", "controller"),
];
const DNS_LABELS: &[(&str, &str)] = &[("k8s-app", "kube-dns")];

/// A built-in component: cluster DNS or the ingress proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BuiltinComponent {
    /// The synthetic pod that NetworkPolicies select in place of the built-in DNS or ingress proxy. It has no IPs.
    pub(super) pod: PodInfo,
    pub(super) addresses: BTreeSet<IpAddr>,
    pub(super) port_mappings: Vec<PortMapping>,
}

/// Maps a port on the nodes to the pod port that policies refer to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PortMapping {
    pub(super) protocol: Protocol,
    pub(super) node_port: u16,
    pub(super) pod_port: u16,
}

impl BuiltinComponent {
    /// Reads the built-in DNS or ingress proxy from its EndpointSlice, or returns `None` for any other slice.
    /// Only slices in `kube-system` count, since otherwise a tenant could open any port of a node.
    pub(super) fn from_slice(slice: &EndpointSlice) -> Option<Self> {
        if slice.metadata.namespace.as_deref() != Some(NAMESPACE)
            || slice.labels().get(MANAGED_BY_LABEL)? != MANAGER
        {
            return None;
        }
        let mut pod = match slice.labels().get("kubernetes.io/service-name")?.as_str() {
            "kube-dns" => builtin_pod(DNS_LABELS),
            "cluster-ingress" => builtin_pod(INGRESS_LABELS),
            _ => return None,
        };

        let mut port_mappings = Vec::new();
        for (name, mapping) in slice.ports.items().iter().filter_map(PortMapping::from_endpoint_port) {
            pod.ports.insert((name, mapping.protocol), mapping.pod_port);
            port_mappings.push(mapping);
        }

        let addresses =
            slice.endpoints.items().iter().filter_map(|endpoint| endpoint.addresses.first()?.parse().ok());
        Some(Self { pod, addresses: addresses.collect(), port_mappings })
    }
}

/// Returns the synthetic pod of a built-in component, without ports.
pub(super) fn builtin_pod(labels: &[(&str, &str)]) -> PodInfo {
    PodInfo {
        namespace: NAMESPACE.to_owned(),
        labels: labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        ..PodInfo::default()
    }
}

impl PortMapping {
    fn from_endpoint_port(port: &EndpointPort) -> Option<(String, Self)> {
        let name = port.name.clone()?;
        let pod_port = match name.as_str() {
            "dns" | "dns-tcp" => 53,
            "http" => 80,
            "https" => 443,
            // The port of a Gateway's listener is named `port-N-…`.
            other => other.strip_prefix("port-")?.split('-').next()?.parse().ok()?,
        };
        let protocol = Protocol::parse(port.protocol.as_deref())?;
        Some((name, Self { protocol, node_port: port.port?.try_into().ok()?, pod_port }))
    }
}
