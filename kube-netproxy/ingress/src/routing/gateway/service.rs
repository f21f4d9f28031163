//! The LoadBalancer Service that gives a Gateway its dedicated address, and the EndpointSlice that points it
//! at this proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use kube_ctrl_informer::Key;
use serde_json::{Value, json};

use super::listener_path::ListenerPath;
use crate::backends::destinations::{endpoint_ips, service_ips};
use crate::config::ForwardedPort;
use crate::protocol::listener_key::{ListenerKey, SocketProtocol};
use crate::resources::gateway_api::{GROUP, GatewayApiObject, GatewaySpec, Infrastructure};
use crate::resources::service::ServiceWithSlices;
use crate::routing::certificates::HostCertificates;

/// The annotation on a Gateway's Service that names the controller.
const CONTROLLER_ANNOTATION: &str = "cluster.local/gateway-controller";
/// The annotation that lists the keys copied from `spec.infrastructure`, so that their removal is noticed.
const INFRASTRUCTURE_ANNOTATION: &str = "cluster.local/gateway-infrastructure";
const GATEWAY_NAME_LABEL: &str = "gateway.networking.k8s.io/gateway-name";
/// The label of a Service that the nodes' own Service proxies ignore.
const PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";
const MAX_LABEL_LENGTH: usize = 63;
/// The field manager and `managed-by` label value for the objects that this proxy writes.
pub(crate) const FIELD_MANAGER: &str = "kube-netproxy-ingress";

/// The desired and current state of one Gateway's LoadBalancer Service and EndpointSlice.
#[derive(Debug)]
pub(crate) struct GatewayService {
    /// The namespace and name of both the Service and its EndpointSlice.
    pub(crate) key: Key,
    /// One listener per port, with its certificates.
    pub(crate) listeners: BTreeMap<ListenerKey, HostCertificates>,
    /// The listeners that may have a socket.
    pub(crate) granted: BTreeSet<ListenerKey>,
    pub(crate) current: ServiceWithSlices,
    owner_references: Value,
    /// The Service's labels and annotations.
    infrastructure: Infrastructure,
}

impl GatewayService {
    pub(super) fn new(
        gateway: &GatewayApiObject<GatewaySpec>,
        find: &dyn Fn(&str, &str) -> ServiceWithSlices,
    ) -> Self {
        let mut infrastructure = gateway.spec.infrastructure.clone();
        let gateway = &gateway.metadata;
        let Key { namespace, name } = Key::from(gateway);
        let keys = json!([
            Vec::from_iter(infrastructure.labels.keys()),
            Vec::from_iter(infrastructure.annotations.keys())
        ]);
        infrastructure.annotations.insert(INFRASTRUCTURE_ANNOTATION.to_owned(), keys.to_string());
        if name.len() <= MAX_LABEL_LENGTH {
            infrastructure.labels.insert(GATEWAY_NAME_LABEL.to_owned(), name.clone());
        }
        // Derive a valid Service name from the Gateway's: Service names are shorter and cannot contain dots.
        // The UID suffix avoids collisions with other Services.
        let name =
            format!("gateway-{:.46}-{:.8}", name.replace('.', "-"), gateway.uid.as_deref().unwrap_or("0"));
        let owner = owner_references(&format!("{GROUP}/v1"), "Gateway", gateway);
        Self {
            current: find(&namespace, &name),
            key: Key::new(namespace, name),
            listeners: BTreeMap::new(),
            granted: BTreeSet::new(),
            owner_references: owner,
            infrastructure,
        }
    }

    /// Whether a Service was created for a Gateway of this controller.
    pub(crate) fn is_managed_by(service: &Service, controller: &str) -> bool {
        let named = service.metadata.annotations.as_ref().and_then(|all| all.get(CONTROLLER_ANNOTATION));
        let mut owners = service.metadata.owner_references.iter().flatten();
        named.is_some_and(|named| named == controller) && owners.any(|owner| owner.kind == "Gateway")
    }

    /// Whether the stored Service is a LoadBalancer with a listener's port.
    pub(super) fn is_admitted(&self, listener_key: &ListenerKey) -> bool {
        let spec = self.current.0.as_ref().and_then(|service| service.spec.as_ref());
        let spec = spec.filter(|spec| spec.type_.as_deref() == Some("LoadBalancer"));
        let name = Some(listener_key.port_name());
        let mut ports = spec.into_iter().flat_map(|spec| spec.ports.iter().flatten());
        ports.any(|port| port.name == name && port.port == i32::from(listener_key.port))
    }

    pub(crate) fn granted_listeners(&self) -> impl Iterator<Item = (&ListenerKey, &HostCertificates)> {
        self.listeners.iter().filter(|(listener_key, _)| self.granted.contains(listener_key))
    }

    /// Returns the Service's load balancer IPs, once its EndpointSlice exists.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        self.load_balancers().map(|(ip, _)| ip).collect()
    }

    fn load_balancers(&self) -> impl Iterator<Item = (IpAddr, &LoadBalancerIngress)> {
        let service = self.current.0.as_ref().filter(|_| self.slice().is_some());
        let ingresses =
            service.and_then(|service| service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref());
        ingresses
            .into_iter()
            .flatten()
            .filter_map(|ingress| Some((ingress.ip.as_ref()?.parse().ok()?, ingress)))
    }

    /// Returns the path to a listener's socket, once the Service has an address and a target port for it.
    pub(super) fn path_to(&self, listener_key: &ListenerKey) -> Option<ListenerPath> {
        self.load_balancers().next()?;
        let target_port = self.target_port(self.granted.get(listener_key)?)?;
        let forwarded = match listener_key.protocol {
            SocketProtocol::Udp => ForwardedPort::udp,
            _ => ForwardedPort::tcp,
        };

        let uses_node_proxy = !self.current.0.as_ref()?.labels().contains_key(PROXY_NAME_LABEL);
        let ports = |mode: &str| {
            self.load_balancers()
                .filter(|(_, ingress)| uses_node_proxy && ingress.ip_mode.as_deref().unwrap_or("VIP") == mode)
                .map(|(ip, _)| forwarded(SocketAddr::new(ip, listener_key.port), target_port))
                .collect()
        };
        Some(ListenerPath {
            listener_key: listener_key.clone(),
            target_port,
            virtual_ports: ports("VIP"),
            proxy_ports: ports("Proxy"),
        })
    }

    /// Returns the addresses that lead to the Gateway's listeners: the Service's own, and the sockets and node
    /// ports on the nodes.
    pub(super) fn socket_addresses(&self) -> Vec<SocketAddr> {
        let (Some(service), Some(slice)) = (&self.current.0, self.slice()) else { return Vec::new() };
        let ports = || service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
        let targets = slice.ports.iter().flatten().filter_map(|port| port.port);
        let on_nodes: Vec<_> = targets.chain(ports().filter_map(|port| port.node_port)).collect();
        let own = service_ips(service).flat_map(|ip| ports().map(move |port| (ip, port.port)));
        let nodes = endpoint_ips(slice).flat_map(|ip| on_nodes.iter().map(move |port| (ip, *port)));
        own.chain(nodes).filter_map(|(ip, port)| Some(SocketAddr::new(ip, port.try_into().ok()?))).collect()
    }

    fn slice(&self) -> Option<&EndpointSlice> {
        self.current
            .1
            .iter()
            .map(AsRef::as_ref)
            .find(|slice| slice.metadata.name.as_ref() == Some(&self.key.name))
    }

    /// Returns a listener's target port on every node, from the EndpointSlice of its Gateway's Service.
    pub(crate) fn target_port(&self, listener_key: &ListenerKey) -> Option<u16> {
        let name = listener_key.port_name();
        let named = self.slice()?.ports.as_ref()?.iter().find(|port| port.name.as_ref() == Some(&name));
        named?.port?.try_into().ok()
    }

    /// Returns the Service to apply, or `None` if it already exists with the right ports and metadata.
    pub(crate) fn service_to_apply(&self, controller: &str, ip: IpAddr) -> Option<Value> {
        let Infrastructure { labels, mut annotations, .. } = self.infrastructure.clone();
        annotations.insert(CONTROLLER_ANNOTATION.to_owned(), controller.to_owned());
        let is_current = |service: &Arc<Service>| {
            let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
            ports.map(|port| port.name.clone()).eq(self.listeners.keys().map(|key| Some(key.port_name())))
                && self.listeners.keys().all(|key| self.is_admitted(key))
                && labels.iter().all(|(key, value)| service.labels().get(key) == Some(value))
                && annotations.iter().all(|(key, value)| service.annotations().get(key) == Some(value))
        };
        if self.current.0.as_ref().is_some_and(is_current) {
            return None;
        }
        let ports: Vec<_> =
            self.listeners.keys().map(|listener_key| port_entry(listener_key, listener_key.port)).collect();
        Some(json!({"apiVersion": "v1", "kind": "Service",
            "metadata": {"name": self.key.name, "labels": labels, "annotations": annotations, "ownerReferences": self.owner_references},
            "spec": {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ipFamilies": [family(ip)], "ports": ports}}))
    }

    /// Returns the EndpointSlice to apply for `sockets`, one port per granted listener. Returns `None` if it is
    /// up to date, or if the Service that must own it does not exist yet.
    pub(crate) fn slice_to_apply(&self, ip: IpAddr, endpoints: &Value, sockets: &[u16]) -> Option<Value> {
        let ports: Value = self
            .granted
            .iter()
            .zip(sockets)
            .map(|(listener_key, socket)| port_entry(listener_key, *socket))
            .collect();
        if self.slice().is_some_and(|existing| {
            json!(existing.ports.as_deref().unwrap_or_default()) == ports
                && json!(existing.endpoints) == *endpoints
        }) {
            return None;
        }
        let labels = json!({"kubernetes.io/service-name": self.key.name, "endpointslice.kubernetes.io/managed-by": FIELD_MANAGER});
        let owner = owner_references("v1", "Service", &self.current.0.as_ref()?.metadata);
        Some(json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": self.key.name, "labels": labels, "ownerReferences": owner},
            "addressType": family(ip), "ports": ports, "endpoints": endpoints}))
    }
}

fn family(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { "IPv4" } else { "IPv6" }
}

fn port_entry(listener_key: &ListenerKey, number: u16) -> Value {
    json!({"name": listener_key.port_name(), "port": number, "protocol": listener_key.protocol.transport()})
}

fn owner_references(version: &str, kind: &str, metadata: &ObjectMeta) -> Value {
    json!([{"apiVersion": version, "kind": kind, "name": metadata.name, "uid": metadata.uid, "controller": true}])
}
