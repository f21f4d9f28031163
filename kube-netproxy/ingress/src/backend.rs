//! The endpoints behind one port of a Service.

use kube_ctrl_informer::Field;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::api::networking::v1::IngressServiceBackend;

/// The endpoints behind one port of a Service.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Backend {
    /// `namespace/service:port`.
    pub name: String,
    /// The ready endpoints or, if there are none, the terminating endpoints that are still serving.
    pub endpoints: Vec<SocketAddr>,
    /// Whether the endpoints use HTTP/2 with prior knowledge (h2c).
    pub http2: bool,
    /// Whether the Service exists, and has the port.
    pub(crate) has_port: bool,
    /// The server name, possibly empty, if the endpoints use TLS.
    pub(crate) tls: Option<Arc<str>>,
    /// Instead of the proxy's.
    pub(crate) connect_timeout: Option<Duration>,
    turn: AtomicUsize,
}

impl Backend {
    /// What an Ingress's backend stands for; without endpoints where the Service or its port is missing.
    pub(crate) fn of(
        namespace: &str,
        wanted: &IngressServiceBackend,
        service: Option<&Service>,
        slices: &[Arc<EndpointSlice>],
    ) -> Self {
        let (number, label) =
            wanted.port.as_ref().map_or((None, None), |port| (port.number, port.name.as_ref()));
        let shown = label.cloned().or_else(|| number.map(|number| number.to_string())).unwrap_or_default();
        let mut backend = Self { name: format!("{namespace}/{}:{shown}", wanted.name), ..Self::default() };
        let mut ports =
            service.and_then(|service| service.spec.as_ref()?.ports.as_ref()).into_iter().flatten();
        let is_wanted = |port: &&ServicePort| match label {
            Some(label) => port.name.as_ref() == Some(label),
            None => Some(port.port) == number,
        };
        let Some(port) = ports.find(|port| is_wanted(port) && is_tcp(port)) else { return backend };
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
            backend.endpoints = all(is_draining);
        }
        backend
    }

    /// Servers outside of the cluster.
    pub(crate) fn at(endpoints: Vec<SocketAddr>, tls: Option<Arc<str>>) -> Self {
        Self { endpoints, tls, ..Self::default() }
    }

    /// The endpoints, beginning with that of this index, or else with another one each time.
    pub(crate) fn beginning_with(&self, first: Option<usize>) -> impl Iterator<Item = SocketAddr> {
        let first =
            first.unwrap_or_else(|| self.turn.fetch_add(1, Ordering::Relaxed)) % self.endpoints.len().max(1);
        let (before, from) = self.endpoints.split_at(first);
        from.iter().chain(before).copied()
    }
}

fn is_tcp(port: &ServicePort) -> bool {
    port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP")
}

fn is_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().and_then(|conditions| conditions.ready).unwrap_or(true)
}

fn is_draining(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    conditions.is_some_and(|c| c.terminating == Some(true) && c.serving.unwrap_or(true))
}

fn addresses<'a>(
    slice: &'a EndpointSlice,
    port: &'a ServicePort,
    usable: fn(&Endpoint) -> bool,
) -> impl Iterator<Item = SocketAddr> + 'a {
    let name = port.name.as_deref().unwrap_or_default();
    let same =
        slice.ports.iter().flatten().filter(move |other| other.name.as_deref().unwrap_or_default() == name);
    let numbers: Vec<u16> = same.filter_map(|port| u16::try_from(port.port?).ok()).collect();
    let ips = slice.endpoints.items().iter().filter(move |endpoint| usable(endpoint));
    let ips = ips.filter_map(|endpoint| endpoint.addresses.first()?.parse::<IpAddr>().ok());
    // The API server refuses loopback and link-local endpoints, but not in the guise of a name or of a mapped address.
    let ips = ips.filter(|ip| slice.address_type != "FQDN" && *ip == ip.to_canonical());
    ips.flat_map(move |ip| numbers.clone().into_iter().map(move |number| SocketAddr::new(ip, number)))
}
