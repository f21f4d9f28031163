//! The endpoints behind one port of a Service.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};
use kube_ctrl_informer::Field;

use super::external_name::ExternalHost;
use super::retry::RetryPolicy;
use super::validation::ServerValidation;
use crate::resources::service::find_port;

/// The endpoints behind one port of a Service.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Backend {
    /// The backend's name, as `namespace/service:port`.
    pub name: String,
    /// The ready endpoints or, if there are none, the terminating endpoints that are still serving.
    pub endpoints: Vec<SocketAddr>,
    /// Whether the endpoints use HTTP/2 with prior knowledge (h2c).
    pub http2: bool,
    /// The namespace whose share of the proxy's sockets the requests count toward.
    pub(crate) namespace: Arc<str>,
    /// Whether the Service exists and has the requested port.
    pub(crate) has_port: bool,
    /// The server name, if the endpoints use TLS.
    pub(crate) tls: Option<TlsServerName>,
    /// The requirements on the endpoints' certificates. Without them any certificate is accepted.
    pub(crate) validation: Option<Arc<ServerValidation>>,
    /// Overrides the proxy's default connect timeout.
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) retries: RetryPolicy,
    /// The host that provides the endpoints of an `ExternalName` Service.
    pub(crate) external: Option<Box<ExternalHost>>,
    next_index: AtomicUsize,
}

/// The name by which the proxy addresses an endpoint in a TLS handshake.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TlsServerName {
    /// The endpoint's IP address, for which no SNI is sent.
    EndpointIp,
    Host(Arc<str>),
}

impl TlsServerName {
    pub(crate) fn host(&self) -> Option<&str> {
        match self {
            Self::EndpointIp => None,
            Self::Host(host) => Some(host),
        }
    }
}

// The locks inside `Backend` only protect resolved addresses, which remain valid after a panic.
impl std::panic::UnwindSafe for Backend {}
impl std::panic::RefUnwindSafe for Backend {}

impl Backend {
    /// Resolves an Ingress's Service backend. The result has no endpoints if the Service or its port is missing.
    pub(crate) fn from_service(
        namespace: &str,
        reference: &IngressServiceBackend,
        service: Option<&Service>,
        slices: &[Arc<EndpointSlice>],
    ) -> Self {
        Self::from_port(
            namespace,
            reference,
            service.and_then(|service| find_port(service, reference)),
            slices,
        )
    }

    /// Resolves a backend whose Service port has been looked up already.
    pub(crate) fn from_port(
        namespace: &str,
        reference: &IngressServiceBackend,
        port: Option<&ServicePort>,
        slices: &[Arc<EndpointSlice>],
    ) -> Self {
        let port_label = match &reference.port {
            Some(ServiceBackendPort { name: Some(name), .. }) => name.clone(),
            Some(ServiceBackendPort { number: Some(number), .. }) => number.to_string(),
            _ => String::new(),
        };
        let mut backend = Self {
            name: format!("{namespace}/{}:{port_label}", reference.name),
            namespace: namespace.into(),
            ..Self::default()
        };
        let Some(port) = port else { return backend };
        backend.has_port = true;
        backend.http2 = matches!(port.app_protocol.as_deref(), Some("kubernetes.io/h2c" | "grpc"));

        backend.endpoints = usable_addresses(slices, port, is_ready);
        if backend.endpoints.is_empty() {
            // Pods that are draining answer better than none.
            backend.endpoints = usable_addresses(slices, port, is_serving_terminating);
        }
        backend
    }

    /// Creates a backend with fixed addresses, for servers outside the cluster.
    pub(crate) fn from_addresses(namespace: &str, endpoints: Vec<SocketAddr>) -> Self {
        Self { namespace: namespace.into(), endpoints, has_port: true, ..Self::default() }
    }

    /// Whether the backend has endpoints, or an external name that may provide some.
    pub(crate) fn is_available(&self) -> bool {
        !self.endpoints.is_empty() || self.external.is_some()
    }

    /// Iterates over all endpoints, starting at index `first`, or in round-robin order if it is `None`.
    pub(crate) fn endpoints_from(&self, first: Option<usize>) -> impl Iterator<Item = SocketAddr> {
        let first = first.unwrap_or_else(|| self.next_index.fetch_add(1, Ordering::Relaxed));
        let (before, from) = self.endpoints.split_at(first % self.endpoints.len().max(1));
        from.iter().chain(before).copied()
    }
}

fn is_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().and_then(|conditions| conditions.ready).unwrap_or(true)
}

fn is_serving_terminating(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    conditions.is_some_and(|c| c.terminating == Some(true) && c.serving.unwrap_or(true))
}

/// Returns the sorted addresses of the endpoints that `is_usable` accepts.
fn usable_addresses(
    slices: &[Arc<EndpointSlice>],
    port: &ServicePort,
    is_usable: fn(&Endpoint) -> bool,
) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    // The API server rejects loopback and link-local endpoints, but not when they are written as an FQDN or
    // an IPv4-mapped address. Both forms are therefore skipped.
    for slice in slices.iter().filter(|slice| slice.address_type != "FQDN") {
        let numbers = target_ports(slice, port);
        for endpoint in slice.endpoints.items() {
            if is_usable(endpoint)
                && let Some(address) = endpoint.addresses.first()
                && let Ok(ip) = address.parse::<IpAddr>()
                && ip == ip.to_canonical()
            {
                addresses.extend(numbers.iter().map(|number| SocketAddr::new(ip, *number)));
            }
        }
    }

    // An endpoint that is moving between slices is listed in both.
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

/// Returns the numbers that a Service's port has on the endpoints of a slice.
fn target_ports(slice: &EndpointSlice, port: &ServicePort) -> Vec<u16> {
    let name = port.name.as_deref().unwrap_or_default();
    let protocol = port.protocol.as_deref().unwrap_or("TCP");
    slice
        .ports
        .iter()
        .flatten()
        .filter(|other| other.name.as_deref().unwrap_or_default() == name)
        .filter(|other| other.protocol.as_deref().unwrap_or("TCP") == protocol)
        .filter_map(|other| u16::try_from(other.port?).ok())
        .collect()
}
