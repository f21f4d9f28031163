//! The server that `auth-url` names.

use std::net::SocketAddr;
use std::sync::Arc;

use http::Uri;
use k8s_openapi::api::networking::v1::{Ingress, IngressServiceBackend, ServiceBackendPort};
use kube::ResourceExt;

use super::{Lookups, NGINX};
use crate::Backend;
use crate::destinations::{Destinations, Refused};
use crate::problems::Problem;
use crate::routes::host_name;

/// The endpoints of an authentication server, without those that the Ingress's namespace may not reach.
#[derive(Debug)]
pub(super) enum AuthServer {
    /// A Service or an IP address. The proxy's own resolver knows no Services.
    Fixed(Arc<Backend>),
    /// A name that is resolved and checked for every request, since its addresses can change.
    Resolved { namespace: String, destinations: Arc<Destinations> },
}

/// The authority of a URL.
struct Authority {
    host: String,
    port: u16,
    /// The server name, for HTTPS.
    tls: Option<Arc<str>>,
}

impl AuthServer {
    pub(super) fn new(
        url: &Uri,
        ingress: &Ingress,
        lookups: &Lookups<'_>,
        problems: &mut Vec<Problem>,
    ) -> Self {
        let (namespace, authority) = (ingress.namespace().unwrap_or_default(), Authority::of(url));
        let Some((backend, refused)) =
            authority.service(&namespace, lookups).or_else(|| authority.literal(&namespace, lookups))
        else {
            return Self::Resolved { namespace, destinations: lookups.destinations.clone() };
        };
        problems.extend(refused.map(|why| {
            Problem::new(
                "DestinationRefused",
                format!("{NGINX}auth-url: {} is not called: {why}", authority.host),
            )
        }));
        Self::Fixed(Arc::new(backend))
    }

    pub(super) async fn backend(&self, url: &Uri) -> Option<Arc<Backend>> {
        let (namespace, destinations) = match self {
            Self::Fixed(backend) => return Some(backend.clone()),
            Self::Resolved { namespace, destinations } => (namespace, destinations),
        };
        let Authority { host, port, tls } = Authority::of(url);
        let mut endpoints = tokio::net::lookup_host((host.as_str(), port)).await.ok()?.collect();
        if let Some(reason) =
            retain_allowed(&mut endpoints, |address| destinations.check_address(namespace, address))
        {
            tracing::debug!(namespace, host, %reason, "refused an address of auth-url");
        }
        Some(Arc::new(Backend::at(endpoints, tls)))
    }
}

impl Authority {
    fn of(url: &Uri) -> Self {
        let host = host_name(url.authority().map_or("", |authority| authority.as_str())).into_owned();
        let is_tls = url.scheme_str() == Some("https");
        let port = url.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        Self { tls: is_tls.then(|| host.as_str().into()), host, port }
    }

    /// `NAME.NAMESPACE.svc` with or without the cluster's domain, or `NAME.NAMESPACE` if there is such a Service.
    fn service(&self, from: &str, lookups: &Lookups<'_>) -> Option<(Backend, Option<Refused>)> {
        let short = self.host.strip_suffix(".svc.cluster.local").or(self.host.strip_suffix(".svc"));
        let (name, namespace) = short.unwrap_or(&self.host).split_once('.')?;
        let (Some(service), slices) = (lookups.find)(namespace, name) else {
            return short.map(|_| (Backend::default(), None));
        };
        let port = Some(ServiceBackendPort { number: Some(self.port.into()), name: None });
        let wanted = IngressServiceBackend { name: name.to_owned(), port };
        let mut backend = Backend::of(namespace, &wanted, Some(&service), &slices);
        backend.tls.clone_from(&self.tls);
        let check = |endpoint| lookups.destinations.check_endpoint(from, &service, endpoint);
        let refused = retain_allowed(&mut backend.endpoints, check);
        Some((backend, refused))
    }

    fn literal(&self, from: &str, lookups: &Lookups<'_>) -> Option<(Backend, Option<Refused>)> {
        let mut endpoints = vec![SocketAddr::new(self.host.parse().ok()?, self.port)];
        let refused =
            retain_allowed(&mut endpoints, |address| lookups.destinations.check_address(from, address));
        Some((Backend::at(endpoints, self.tls.clone()), refused))
    }
}

/// Removes the refused endpoints, and returns the reason for one of them.
fn retain_allowed(
    endpoints: &mut Vec<SocketAddr>,
    check: impl Fn(SocketAddr) -> Result<(), Refused>,
) -> Option<Refused> {
    let mut refused = None;
    endpoints.retain(|endpoint| check(*endpoint).inspect_err(|why| refused = Some(*why)).is_ok());
    refused
}
