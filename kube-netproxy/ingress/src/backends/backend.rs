//! The endpoints behind one port of a Service.

use kube_ctrl_informer::Field;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::api::networking::v1::IngressServiceBackend;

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
    /// The server name, possibly empty, if the endpoints use TLS.
    pub(crate) tls: Option<Arc<str>>,
    /// The requirements on the endpoints' certificates. Without them any certificate is accepted.
    pub(crate) validation: Option<Arc<ServerValidation>>,
    /// Overrides the proxy's default connect timeout.
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) retries: RetryPolicy,
    /// The host that provides the endpoints of an `ExternalName` Service.
    pub(crate) external: Option<Box<ExternalHost>>,
    next_index: AtomicUsize,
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
        let (number, label) =
            reference.port.as_ref().map_or((None, None), |port| (port.number, port.name.as_ref()));
        let port_label =
            label.cloned().or_else(|| number.map(|number| number.to_string())).unwrap_or_default();
        let mut backend = Self {
            name: format!("{namespace}/{}:{port_label}", reference.name),
            namespace: namespace.into(),
            ..Self::default()
        };
        let Some(port) = port else { return backend };
        backend.has_port = true;
        backend.http2 = matches!(port.app_protocol.as_deref(), Some("kubernetes.io/h2c" | "grpc"));
        let all = |usable: fn(&Endpoint) -> bool| {
            let mut found: Vec<_> = slices.iter().flat_map(|slice| addresses(slice, port, usable)).collect();
            found.sort_unstable();
            found.dedup();
            found
        };
        backend.endpoints = all(is_ready);
        if backend.endpoints.is_empty() {
            backend.endpoints = all(is_serving_terminating);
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
        let first = first.unwrap_or_else(|| self.next_index.fetch_add(1, Ordering::Relaxed))
            % self.endpoints.len().max(1);
        let (before, from) = self.endpoints.split_at(first);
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

fn addresses<'a>(
    slice: &'a EndpointSlice,
    port: &'a ServicePort,
    usable: fn(&Endpoint) -> bool,
) -> impl Iterator<Item = SocketAddr> + 'a {
    let name = port.name.as_deref().unwrap_or_default();
    let protocol = port.protocol.as_deref().unwrap_or("TCP");
    let same = slice.ports.iter().flatten().filter(move |other| {
        other.name.as_deref().unwrap_or_default() == name
            && other.protocol.as_deref().unwrap_or("TCP") == protocol
    });
    let numbers: Vec<u16> = same.filter_map(|port| u16::try_from(port.port?).ok()).collect();
    let ips = slice.endpoints.items().iter().filter(move |endpoint| usable(endpoint));
    let ips = ips.filter_map(|endpoint| endpoint.addresses.first()?.parse::<IpAddr>().ok());
    // The API server rejects loopback and link-local endpoints, but not when they are written as an FQDN or
    // an IPv4-mapped address.
    let ips = ips.filter(|ip| slice.address_type != "FQDN" && *ip == ip.to_canonical());
    ips.flat_map(move |ip| numbers.clone().into_iter().map(move |number| SocketAddr::new(ip, number)))
}
