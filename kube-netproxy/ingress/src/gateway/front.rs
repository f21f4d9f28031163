//! The Service by which a Gateway has an address of its own, and the slice that leads from there to this proxy.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube_ctrl_informer::Key;
use serde_json::{Value, json};

use super::objects::GROUP;
use super::table::Door;
use crate::Found;
use crate::certificates::Hosts;

/// The annotation of such a Service, which names the controller.
const CONTROLLER: &str = "cluster.local/gateway-controller";
/// Who writes these objects.
pub(crate) const MANAGER: &str = "kube-netproxy-ingress";

/// What one Gateway needs for that.
#[derive(Debug)]
pub(crate) struct Front {
    /// Of the Service and of its slice.
    pub(crate) key: Key,
    /// One for each port, with its certificates.
    pub(crate) doors: BTreeMap<Door, Hosts>,
    pub(crate) found: Found,
    owner: Value,
}

impl Front {
    pub(super) fn new(gateway: &ObjectMeta, find: &dyn Fn(&str, &str) -> Found) -> Self {
        let Key { namespace, name } = Key::from(gateway);
        // Names of Services are shorter than those of Gateways and have no dots. The end keeps it from being anybody else's.
        let name =
            format!("gateway-{:.46}-{:.8}", name.replace('.', "-"), gateway.uid.as_deref().unwrap_or("0"));
        let owner = owner(&format!("{GROUP}/v1"), "Gateway", gateway);
        Self { found: find(&namespace, &name), key: Key::new(namespace, name), doors: BTreeMap::new(), owner }
    }

    /// Whether a Service was made for a Gateway of this controller.
    pub(crate) fn is_of(service: &Service, controller: &str) -> bool {
        let named = service.metadata.annotations.as_ref().and_then(|all| all.get(CONTROLLER));
        let mut owners = service.metadata.owner_references.iter().flatten();
        named.is_some_and(|named| named == controller) && owners.any(|owner| owner.kind == "Gateway")
    }

    /// Those of the load balancer, once they lead here.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        let service = self.found.0.as_ref().filter(|_| self.slice().is_some());
        let points =
            service.and_then(|service| service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref());
        points.into_iter().flatten().filter_map(|point| point.ip.as_ref()?.parse().ok()).collect()
    }

    fn slice(&self) -> Option<&EndpointSlice> {
        self.found
            .1
            .iter()
            .map(AsRef::as_ref)
            .find(|slice| slice.metadata.name.as_ref() == Some(&self.key.name))
    }

    /// The port at which the slice expects a door on every node.
    pub(crate) fn socket(&self, door: &Door) -> Option<u16> {
        let name = format!("port-{}", door.port);
        let named = self.slice()?.ports.as_ref()?.iter().find(|port| port.name.as_ref() == Some(&name));
        named?.port?.try_into().ok()
    }

    /// The Service to be applied, unless it is there with these ports.
    pub(crate) fn missing_service(&self, controller: &str, ip: IpAddr) -> Option<Value> {
        let there = self.found.0.as_ref().and_then(|service| service.spec.as_ref()?.ports.as_ref());
        if there
            .into_iter()
            .flatten()
            .map(|port| port.port)
            .eq(self.doors.keys().map(|door| i32::from(door.port)))
        {
            return None;
        }
        let ports: Vec<_> = self.doors.keys().map(|door| port(door, door.port)).collect();
        Some(json!({"apiVersion": "v1", "kind": "Service",
            "metadata": {"name": self.key.name, "annotations": {CONTROLLER: controller}, "ownerReferences": self.owner},
            "spec": {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ipFamilies": [family(ip)], "ports": ports}}))
    }

    /// The slice to be applied, unless it leads to these sockets, one for each door, or has no Service to belong to.
    pub(crate) fn missing_slice(&self, ip: IpAddr, endpoints: &Value, sockets: &[u16]) -> Option<Value> {
        let ports: Value = self.doors.keys().zip(sockets).map(|(door, socket)| port(door, *socket)).collect();
        if self
            .slice()
            .is_some_and(|there| json!(there.ports) == ports && json!(there.endpoints) == *endpoints)
        {
            return None;
        }
        let labels = json!({"kubernetes.io/service-name": self.key.name, "endpointslice.kubernetes.io/managed-by": MANAGER});
        let owner = owner("v1", "Service", &self.found.0.as_ref()?.metadata);
        Some(json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": self.key.name, "labels": labels, "ownerReferences": owner},
            "addressType": family(ip), "ports": ports, "endpoints": endpoints}))
    }
}

fn family(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { "IPv4" } else { "IPv6" }
}

fn port(door: &Door, number: u16) -> Value {
    json!({"name": format!("port-{}", door.port), "port": number, "protocol": "TCP"})
}

fn owner(version: &str, kind: &str, of: &ObjectMeta) -> Value {
    json!([{"apiVersion": version, "kind": kind, "name": of.name, "uid": of.uid, "controller": true}])
}
