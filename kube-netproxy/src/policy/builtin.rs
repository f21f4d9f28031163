//! The built-in cluster DNS and ingress proxy. They run as node processes, but policies treat them as pods
//! in `kube-system`.

use kube_ctrl_informer::Field;
use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::discovery::v1::{EndpointPort, EndpointSlice};

use super::pod_info::PodInfo;
use crate::Protocol;

pub(super) const NAMESPACE: &str = "kube-system";
/// The label of the EndpointSlices that publish the built-in components' addresses and ports.
pub(super) const MANAGED_BY: (&str, &str) = ("endpointslice.kubernetes.io/managed-by", "cluster");

/// The labels of the ingress proxy: its own, and those that policies written for ingress-nginx select.
pub(super) const INGRESS_LABELS: &[(&str, &str)] = &[
    ("k8s-app", "ingress"),
    ("app.kubernetes.io/name", "ingress-nginx"),
    ("app.kubernetes.io/component", "controller"),
];
/// For each built-in Service, the labels that its pods conventionally have.
const POD_LABELS: [(&str, &[(&str, &str)]); 2] =
    [("kube-dns", &[("k8s-app", "kube-dns")]), ("cluster-ingress", INGRESS_LABELS)];
/// Pod port numbers by port name. A port named `port-N-…` has the number N.
const NAMED_PORTS: [(&str, u16); 4] = [("dns", 53), ("dns-tcp", 53), ("http", 80), ("https", 443)];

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
        let label = |key: &str| slice.metadata.labels.as_ref()?.get(key).map(String::as_str);
        let is_builtin = slice.metadata.namespace.as_deref() == Some(NAMESPACE)
            && label(MANAGED_BY.0) == Some(MANAGED_BY.1);
        let (_, labels) = POD_LABELS
            .iter()
            .find(|(service, _)| is_builtin && label("kubernetes.io/service-name") == Some(service))?;
        let named: Vec<(String, PortMapping)> =
            slice.ports.iter().flatten().filter_map(PortMapping::from_endpoint_port).collect();
        let pod = PodInfo {
            ports: named
                .iter()
                .map(|(name, socket)| ((name.clone(), socket.protocol), socket.pod_port))
                .collect(),
            ..builtin_pod(labels)
        };
        let addresses =
            slice.endpoints.items().iter().filter_map(|endpoint| endpoint.addresses.first()?.parse().ok());
        Some(Self {
            pod,
            addresses: addresses.collect(),
            port_mappings: named.into_iter().map(|(_, socket)| socket).collect(),
        })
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
        let well_known = NAMED_PORTS.iter().find(|(known, _)| *known == name).map(|(_, number)| *number);
        let pod_port = well_known.or_else(|| name.strip_prefix("port-")?.split('-').next()?.parse().ok())?;
        let protocol = Protocol::parse(port.protocol.as_deref())?;
        Some((name, Self { protocol, node_port: port.port?.try_into().ok()?, pod_port }))
    }
}
