//! Cluster DNS and the ingress proxy where they are processes of the nodes: to egress policies they are pods in `kube-system`.

use kube_ctrl_informer::Field;
use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::discovery::v1::{EndpointPort, EndpointSlice};

use super::member::Member;
use crate::Protocol;

pub(super) const NAMESPACE: &str = "kube-system";
/// The label of the EndpointSlices that say where they answer.
pub(super) const MANAGED_BY: (&str, &str) = ("endpointslice.kubernetes.io/managed-by", "cluster");

/// The labels of the pods that each Service usually has.
const LABELS: [(&str, &[(&str, &str)]); 2] = [
    ("kube-dns", &[("k8s-app", "kube-dns")]),
    (
        "cluster-ingress",
        &[
            ("k8s-app", "ingress"),
            ("app.kubernetes.io/name", "ingress-nginx"),
            ("app.kubernetes.io/component", "controller"),
        ],
    ),
];
/// The ports of these pods by name; `port-N-…` is N.
const PORTS: [(&str, u16); 4] = [("dns", 53), ("dns-tcp", 53), ("http", 80), ("https", 443)];

/// One of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Builtin {
    /// The pod that it stands for, without addresses.
    pub(super) pod: Member,
    pub(super) addresses: BTreeSet<IpAddr>,
    pub(super) sockets: Vec<Socket>,
}

/// A port of the nodes, and what policies call it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Socket {
    pub(super) protocol: Protocol,
    pub(super) node_port: u16,
    pub(super) pod_port: u16,
}

impl Builtin {
    /// None for any other slice. Only those of `kube-system` count, or a tenant could open any port of a node.
    pub(super) fn of(slice: &EndpointSlice) -> Option<Self> {
        let label = |key: &str| slice.metadata.labels.as_ref()?.get(key).map(String::as_str);
        let is_ours = slice.metadata.namespace.as_deref() == Some(NAMESPACE)
            && label(MANAGED_BY.0) == Some(MANAGED_BY.1);
        let (_, labels) = LABELS
            .iter()
            .find(|(service, _)| is_ours && label("kubernetes.io/service-name") == Some(service))?;
        let named: Vec<(String, Socket)> = slice.ports.iter().flatten().filter_map(Socket::of).collect();
        let pod = Member {
            namespace: NAMESPACE.to_owned(),
            labels: labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            ports: named
                .iter()
                .map(|(name, socket)| ((name.clone(), socket.protocol), socket.pod_port))
                .collect(),
            ..Member::default()
        };
        let addresses =
            slice.endpoints.items().iter().filter_map(|endpoint| endpoint.addresses.first()?.parse().ok());
        Some(Self {
            pod,
            addresses: addresses.collect(),
            sockets: named.into_iter().map(|(_, socket)| socket).collect(),
        })
    }
}

impl Socket {
    fn of(port: &EndpointPort) -> Option<(String, Self)> {
        let name = port.name.clone()?;
        let usual = PORTS.iter().find(|(known, _)| *known == name).map(|(_, number)| *number);
        let pod_port = usual.or_else(|| name.strip_prefix("port-")?.split('-').next()?.parse().ok())?;
        let protocol = Protocol::parse(port.protocol.as_deref())?;
        Some((name, Self { protocol, node_port: port.port?.try_into().ok()?, pod_port }))
    }
}
