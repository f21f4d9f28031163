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

/// A Service does not request one single IP.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::cloud) enum IpRequestError {
    #[error("the annotation loadBalancerIPs requests {list}, but a load balancer has only one IP")]
    Several { list: String },
    #[error("the annotation loadBalancerIPs requests {annotated}, but spec.loadBalancerIP is {field}")]
    Contradictory { annotated: String, field: String },
}

/// Returns the IP that a Service requests, if any.
pub(in crate::cloud) fn requested_ip(service: &Service) -> Result<Option<&str>, IpRequestError> {
    let field =
        service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_deref()).filter(|ip| !ip.is_empty());
    match (annotation(service, "loadBalancerIPs").map(str::trim), field) {
        (Some(list), _) if list.contains(',') => Err(IpRequestError::Several { list: list.to_owned() }),
        (Some(annotated), Some(field)) if annotated != field => {
            Err(IpRequestError::Contradictory { annotated: annotated.to_owned(), field: field.to_owned() })
        }
        (annotated, field) => Ok(annotated.or(field)),
    }
}

/// The reason that two Services cannot share an IP. It does not name the other Service or its key, which may
/// belong to another namespace.
#[derive(Debug, thiserror::Error)]
pub(super) enum SharingConflict {
    #[error("to share it, all its Services need the same annotation metallb.io/allow-shared-ip")]
    SharingKey,
    #[error("another Service has the port {port}")]
    Port { port: String },
    #[error("with externalTrafficPolicy Local, all its Services must select the same pods")]
    DifferentPods,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct SelectedPods {
    namespace: String,
    selector: BTreeMap<String, String>,
}

/// The properties of a Service that decide whether it can share an IP.
#[derive(Clone, Debug)]
pub(super) struct AddressUse {
    sharing_key: Option<String>,
    /// The ports, in the form `53/UDP`.
    ports: BTreeSet<String>,
    is_local: bool,
    /// The Service's pods, or `None` if its endpoints are written by hand.
    pods: Option<SelectedPods>,
}

impl AddressUse {
    pub(super) fn of(service: &Service) -> Self {
        let spec = service.spec.clone().unwrap_or_default();
        let pods = match (&service.metadata.namespace, spec.selector) {
            (Some(namespace), Some(selector)) if !selector.is_empty() => {
                Some(SelectedPods { namespace: namespace.clone(), selector })
            }
            _ => None,
        };

        Self {
            sharing_key: sharing_key(service),
            ports: spec.ports.iter().flatten().map(port_name).collect(),
            is_local: spec.external_traffic_policy.as_deref() == Some("Local"),
            pods,
        }
    }

    /// Returns the reason that two Services cannot share an IP, or `None` if they can.
    pub(super) fn conflict_with(&self, other: &Self) -> Option<SharingConflict> {
        if self.sharing_key.is_none() || self.sharing_key != other.sharing_key {
            return Some(SharingConflict::SharingKey);
        }
        if let Some(port) = self.ports.intersection(&other.ports).next() {
            return Some(SharingConflict::Port { port: port.clone() });
        }

        // One node receives the traffic for an IP, so it needs an endpoint of every Service with a local policy.
        let has_same_pods = self.pods.is_some() && self.pods == other.pods;
        if (self.is_local || other.is_local) && !has_same_pods {
            return Some(SharingConflict::DifferentPods);
        }
        None
    }
}

fn port_name(port: &ServicePort) -> String {
    format!("{}/{}", port.port, port.protocol.as_deref().unwrap_or("TCP"))
}
