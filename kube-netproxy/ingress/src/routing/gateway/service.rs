//! The LoadBalancer Service that gives a Gateway its dedicated address, and the EndpointSlice that points it
//! at this proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::ResourceExt;
use kube_ctrl_informer::Key;
use serde_json::json;

use super::listener_path::ListenerPath;
use crate::backends::destinations::{endpoint_ips, service_ips};
use crate::config::ForwardedPort;
use crate::protocol::listener_key::{ListenerKey, SocketProtocol};
use crate::resources::gateway_api::{GROUP, GatewayApiObject, GatewaySpec, Infrastructure};
use crate::resources::service::{ServiceWithSlices, endpoint_port, endpoint_slice, ip_family, service_ports};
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
    pub(super) stored_service: Option<Arc<Service>>,
    pub(super) stored_slice: Option<Arc<EndpointSlice>>,
    /// The Gateway, which owns the Service.
    owner: OwnerReference,
    /// The Service's labels and annotations.
    infrastructure: Infrastructure,
}

impl GatewayService {
    /// Creates the Service of a Gateway, without listeners. `find` looks up the stored objects.
    pub(super) fn new(
        gateway: &GatewayApiObject<GatewaySpec>,
        find: &dyn Fn(&str, &str) -> ServiceWithSlices,
    ) -> Self {
        let key = service_key(&gateway.metadata);
        let ServiceWithSlices { service: stored_service, slices } = find(&key.namespace, &key.name);
        let stored_slice = slices.into_iter().find(|slice| slice.metadata.name.as_ref() == Some(&key.name));

        Self {
            key,
            listeners: BTreeMap::new(),
            granted: BTreeSet::new(),
            stored_service,
            stored_slice,
            owner: controller_reference(&format!("{GROUP}/v1"), "Gateway", &gateway.metadata),
            infrastructure: labels_and_annotations(gateway),
        }
    }

    /// Whether a Service was created for a Gateway of this controller.
    pub(crate) fn is_managed_by(service: &Service, controller: &str) -> bool {
        service.annotations().get(CONTROLLER_ANNOTATION).is_some_and(|name| name == controller)
            && service.owner_references().iter().any(|owner| owner.kind == "Gateway")
    }

    /// Whether the stored Service is a LoadBalancer with a listener's port.
    pub(super) fn is_admitted(&self, listener_key: &ListenerKey) -> bool {
        let Some(service) = &self.stored_service else { return false };
        let service_type = service.spec.as_ref().and_then(|spec| spec.type_.as_deref());
        if service_type != Some("LoadBalancer") {
            return false;
        }

        let name = Some(listener_key.port_name());
        service_ports(service)
            .iter()
            .any(|port| port.name == name && port.port == i32::from(listener_key.port))
    }

    pub(crate) fn granted_listeners(&self) -> impl Iterator<Item = (&ListenerKey, &HostCertificates)> {
        self.listeners.iter().filter(|(listener_key, _)| self.granted.contains(listener_key))
    }

    /// Returns the Service's load balancer IPs, once its EndpointSlice exists.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        self.load_balancers().iter().filter_map(load_balancer_ip).collect()
    }

    /// Returns the entries of `status.loadBalancer`. They count only with the EndpointSlice, without which they lead
    /// nowhere.
    fn load_balancers(&self) -> &[LoadBalancerIngress] {
        let (Some(service), Some(_)) = (&self.stored_service, &self.stored_slice) else { return &[] };
        let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
        status.and_then(|status| status.ingress.as_deref()).unwrap_or_default()
    }

    /// Returns the path to a listener's socket, once the Service has an address and a target port for it.
    pub(super) fn path_to(&self, listener_key: &ListenerKey) -> Option<ListenerPath> {
        if self.addresses().is_empty() || !self.granted.contains(listener_key) {
            return None;
        }

        let target_port = self.target_port(listener_key)?;
        let mut path = ListenerPath {
            listener_key: listener_key.clone(),
            target_port,
            virtual_ports: Vec::new(),
            proxy_ports: Vec::new(),
        };

        // The nodes will never report the ports of a Service that is left to another Service proxy.
        let service = self.stored_service.as_ref()?;
        if service.labels().contains_key(PROXY_NAME_LABEL) {
            return Some(path);
        }

        for load_balancer in self.load_balancers() {
            let Some(ip) = load_balancer_ip(load_balancer) else { continue };
            let address = SocketAddr::new(ip, listener_key.port);
            let port = match listener_key.protocol {
                SocketProtocol::Udp => ForwardedPort::udp(address, target_port),
                _ => ForwardedPort::tcp(address, target_port),
            };

            match load_balancer.ip_mode.as_deref() {
                None | Some("VIP") => path.virtual_ports.push(port),
                Some("Proxy") => path.proxy_ports.push(port),
                Some(_) => {}
            }
        }
        Some(path)
    }

    /// Returns the addresses that lead to the Gateway's listeners: the Service's own, and the sockets and node
    /// ports on the nodes.
    pub(super) fn socket_addresses(&self) -> Vec<SocketAddr> {
        let (Some(service), Some(slice)) = (&self.stored_service, &self.stored_slice) else {
            return Vec::new();
        };
        let ports = service_ports(service);

        let mut addresses = Vec::new();
        for ip in service_ips(service) {
            addresses.extend(ports.iter().filter_map(|port| socket_address(ip, port.port)));
        }

        let mut ports_on_nodes: Vec<_> = slice_ports(slice).iter().filter_map(|port| port.port).collect();
        ports_on_nodes.extend(ports.iter().filter_map(|port| port.node_port));
        for ip in endpoint_ips(slice) {
            addresses.extend(ports_on_nodes.iter().filter_map(|port| socket_address(ip, *port)));
        }
        addresses
    }

    /// Returns a listener's target port on every node, from the EndpointSlice of its Gateway's Service.
    pub(crate) fn target_port(&self, listener_key: &ListenerKey) -> Option<u16> {
        let slice = self.stored_slice.as_ref()?;
        let name = Some(listener_key.port_name());
        let port = slice_ports(slice).iter().find(|port| port.name == name)?;
        u16::try_from(port.port?).ok()
    }

    /// Returns the Service to apply, or `None` if it already exists with the right ports and metadata.
    pub(crate) fn service_to_apply(&self, controller: &str, ip: IpAddr) -> Option<Service> {
        let Infrastructure { labels, mut annotations, .. } = self.infrastructure.clone();
        annotations.insert(CONTROLLER_ANNOTATION.to_owned(), controller.to_owned());

        if let Some(stored) = &self.stored_service
            && self.has_desired_ports(stored)
            && contains_all(stored.labels(), &labels)
            && contains_all(stored.annotations(), &annotations)
        {
            return None;
        }

        let metadata = ObjectMeta {
            name: Some(self.key.name.clone()),
            labels: Some(labels),
            annotations: Some(annotations),
            owner_references: Some(vec![self.owner.clone()]),
            ..ObjectMeta::default()
        };
        let spec = ServiceSpec {
            type_: Some("LoadBalancer".to_owned()),
            allocate_load_balancer_node_ports: Some(false),
            ip_families: Some(vec![ip_family(ip).to_owned()]),
            ports: Some(self.listeners.keys().map(service_port).collect()),
            ..ServiceSpec::default()
        };
        Some(Service { metadata, spec: Some(spec), status: None })
    }

    /// Whether the stored Service has the ports of all listeners, and no others.
    fn has_desired_ports(&self, stored: &Service) -> bool {
        let stored_names = service_ports(stored).iter().map(|port| port.name.clone());
        let desired_names = self.listeners.keys().map(|key| Some(key.port_name()));
        stored_names.eq(desired_names) && self.listeners.keys().all(|key| self.is_admitted(key))
    }

    /// Returns the EndpointSlice to apply, with one of `target_ports` for each granted listener. Returns `None` if it
    /// is up to date, or if the Service that must own it does not exist yet.
    pub(crate) fn slice_to_apply(
        &self,
        ip: IpAddr,
        endpoints: &[Endpoint],
        target_ports: &[u16],
    ) -> Option<EndpointSlice> {
        let service = self.stored_service.as_ref()?;
        let ports = self
            .granted
            .iter()
            .zip(target_ports)
            .map(|(key, port)| endpoint_port(key.port_name(), *port, key.protocol.transport()))
            .collect();
        let mut slice = endpoint_slice(&self.key.name, FIELD_MANAGER, ip, ports, endpoints);

        if let Some(stored) = &self.stored_slice
            && slice_ports(stored) == slice_ports(&slice)
            && stored.endpoints == slice.endpoints
        {
            return None;
        }

        slice.metadata.owner_references =
            Some(vec![controller_reference("v1", "Service", &service.metadata)]);
        Some(slice)
    }
}

/// Derives the key of a Gateway's Service.
fn service_key(gateway: &ObjectMeta) -> Key {
    let Key { namespace, name } = Key::from(gateway);
    let uid = gateway.uid.as_deref().unwrap_or("0");

    // Unlike a Gateway's name, a Service's has no dots and at most 63 characters. The UID suffix avoids collisions
    // with other Services.
    let name = name.replace('.', "-");
    Key::new(namespace, format!("gateway-{name:.46}-{uid:.8}"))
}

/// Returns the Gateway's `spec.infrastructure`, with the label and the annotation that the proxy adds.
fn labels_and_annotations(gateway: &GatewayApiObject<GatewaySpec>) -> Infrastructure {
    let requested = &gateway.spec.infrastructure;
    let label_keys: Vec<_> = requested.labels.keys().collect();
    let annotation_keys: Vec<_> = requested.annotations.keys().collect();
    let copied_keys = json!([label_keys, annotation_keys]).to_string();

    let mut infrastructure = requested.clone();
    infrastructure.annotations.insert(INFRASTRUCTURE_ANNOTATION.to_owned(), copied_keys);

    let name = gateway.metadata.name.as_deref().unwrap_or_default();
    if name.len() <= MAX_LABEL_LENGTH {
        infrastructure.labels.insert(GATEWAY_NAME_LABEL.to_owned(), name.to_owned());
    }
    infrastructure
}

/// Whether `stored` has all entries of `desired`. Other writers may have added more.
fn contains_all(stored: &BTreeMap<String, String>, desired: &BTreeMap<String, String>) -> bool {
    desired.iter().all(|(key, value)| stored.get(key) == Some(value))
}

fn load_balancer_ip(load_balancer: &LoadBalancerIngress) -> Option<IpAddr> {
    load_balancer.ip.as_ref()?.parse().ok()
}

fn slice_ports(slice: &EndpointSlice) -> &[EndpointPort] {
    slice.ports.as_deref().unwrap_or_default()
}

fn socket_address(ip: IpAddr, port: i32) -> Option<SocketAddr> {
    Some(SocketAddr::new(ip, u16::try_from(port).ok()?))
}

fn service_port(listener_key: &ListenerKey) -> ServicePort {
    ServicePort {
        name: Some(listener_key.port_name()),
        port: listener_key.port.into(),
        protocol: Some(listener_key.protocol.transport().to_owned()),
        ..ServicePort::default()
    }
}

fn controller_reference(api_version: &str, kind: &str, owner: &ObjectMeta) -> OwnerReference {
    OwnerReference {
        api_version: api_version.to_owned(),
        kind: kind.to_owned(),
        name: owner.name.clone().unwrap_or_default(),
        uid: owner.uid.clone().unwrap_or_default(),
        controller: Some(true),
        block_owner_deletion: None,
    }
}
