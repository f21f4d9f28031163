//! MetalLB's annotations, and its rules for Services that share a load balancer IP.

use k8s_openapi::api::core::v1::{Service, ServicePort};
use std::collections::{BTreeMap, BTreeSet};

/// The annotation prefixes, in order of precedence.
const PREFIXES: [&str; 2] = ["metallb.io", "metallb.universe.tf"];

fn annotation<'a>(service: &'a Service, name: &str) -> Option<&'a str> {
    let annotations = service.metadata.annotations.as_ref()?;
    let value = PREFIXES.iter().find_map(|prefix| annotations.get(&format!("{prefix}/{name}")))?;
    if value.is_empty() { None } else { Some(value) }
}

/// Returns the key that Services must have in common to share an IP.
pub(super) fn sharing_key(service: &Service) -> Option<String> {
    annotation(service, "allow-shared-ip").map(str::to_owned)
}

/// Returns the IP that a Service requests, or the reason that the request cannot be met.
pub(in crate::cloud) fn requested_ip(service: &Service) -> Result<Option<&str>, String> {
    let field =
        service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_deref()).filter(|ip| !ip.is_empty());
    match (annotation(service, "loadBalancerIPs").map(str::trim), field) {
        (Some(list), _) if list.contains(',') => Err(format!(
            "the annotation loadBalancerIPs requests {list}, but a load balancer has only one IP"
        )),
        (Some(annotated), Some(field)) if annotated != field => Err(format!(
            "the annotation loadBalancerIPs requests {annotated}, but spec.loadBalancerIP is {field}"
        )),
        (annotated, field) => Ok(annotated.or(field)),
    }
}

/// The properties of a Service that decide whether it can share an IP.
#[derive(Clone, Debug)]
pub(super) struct AddressUse {
    sharing_key: Option<String>,
    /// The ports, in the form `53/UDP`.
    ports: BTreeSet<String>,
    is_local: bool,
    /// The namespace and selector, unless the endpoints are written by hand.
    pods: Option<(String, BTreeMap<String, String>)>,
}

impl AddressUse {
    pub(super) fn of(service: &Service) -> Self {
        let spec = service.spec.clone().unwrap_or_default();
        let pods = match (&service.metadata.namespace, spec.selector) {
            (Some(namespace), Some(selector)) if !selector.is_empty() => Some((namespace.clone(), selector)),
            _ => None,
        };

        Self {
            sharing_key: sharing_key(service),
            ports: spec.ports.iter().flatten().map(port_name).collect(),
            is_local: spec.external_traffic_policy.as_deref() == Some("Local"),
            pods,
        }
    }

    /// Returns the reason that two Services cannot share an IP. It does not name the other Service or its key,
    /// which may belong to another namespace.
    pub(super) fn conflict_with(&self, other: &Self) -> Option<String> {
        if self.sharing_key.is_none() || self.sharing_key != other.sharing_key {
            return Some(
                "to share it, all its Services need the same annotation metallb.io/allow-shared-ip"
                    .to_owned(),
            );
        }
        if let Some(port) = self.ports.intersection(&other.ports).next() {
            return Some(format!("another Service has the port {port}"));
        }

        // One node receives the traffic for an IP, so it needs an endpoint of every Service with a local policy.
        let has_same_pods = self.pods.is_some() && self.pods == other.pods;
        if (self.is_local || other.is_local) && !has_same_pods {
            return Some(
                "with externalTrafficPolicy Local, all its Services must select the same pods".to_owned(),
            );
        }
        None
    }
}

fn port_name(port: &ServicePort) -> String {
    format!("{}/{}", port.port, port.protocol.as_deref().unwrap_or("TCP"))
}
