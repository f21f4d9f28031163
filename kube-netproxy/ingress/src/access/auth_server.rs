//! Resolves the external authentication server named by `auth-url`.

use std::net::SocketAddr;
use std::sync::Arc;

use http::Uri;
use k8s_openapi::api::networking::v1::{Ingress, IngressServiceBackend, ServiceBackendPort};
use kube::ResourceExt;

use super::{IngressReferenceLookups, NGINX_PREFIX};
use crate::Backend;
use crate::destinations::{BackendAddressAuthorizer, BackendAddressDenied};
use crate::problems::WarningEvent;
use crate::routes::normalize_host;

/// The endpoints of an authentication server, excluding those that the Ingress's namespace may not reach.
#[derive(Debug)]
pub(super) enum ExternalAuthServer {
    /// A Service or an IP address. Services are looked up in the cache because the proxy's own DNS resolver
    /// does not know them.
    Fixed(Arc<Backend>),
    /// A DNS name that is resolved and checked for every request, since its addresses can change.
    Resolved { namespace: String, destinations: Arc<BackendAddressAuthorizer> },
}

/// The host and port of a URL.
struct UrlAuthority {
    host: String,
    port: u16,
    /// The TLS server name, if the URL uses HTTPS.
    tls: Option<Arc<str>>,
}

impl ExternalAuthServer {
    pub(super) fn new(
        url: &Uri,
        ingress: &Ingress,
        lookups: &IngressReferenceLookups<'_>,
        problems: &mut Vec<WarningEvent>,
    ) -> Self {
        let (namespace, authority) = (ingress.namespace().unwrap_or_default(), UrlAuthority::from_url(url));
        let Some((backend, refused)) = authority
            .service_backend(&namespace, lookups)
            .or_else(|| authority.ip_backend(&namespace, lookups))
        else {
            return Self::Resolved { namespace, destinations: lookups.destinations.clone() };
        };
        problems.extend(refused.map(|cause| {
            WarningEvent::new(
                "DestinationRefused",
                format!("{NGINX_PREFIX}auth-url: {} is not called: {cause}", authority.host),
            )
        }));
        Self::Fixed(Arc::new(backend))
    }

    pub(super) async fn backend(&self, url: &Uri) -> Option<Arc<Backend>> {
        let (namespace, destinations) = match self {
            Self::Fixed(backend) => return Some(backend.clone()),
            Self::Resolved { namespace, destinations } => (namespace, destinations),
        };
        let UrlAuthority { host, port, tls } = UrlAuthority::from_url(url);
        let mut endpoints = tokio::net::lookup_host((host.as_str(), port)).await.ok()?.collect();
        if let Some(reason) =
            retain_allowed(&mut endpoints, |address| destinations.check_address(namespace, address))
        {
            tracing::debug!(namespace, host, %reason, "refused an address of auth-url");
        }
        Some(Arc::new(Backend::from_addresses(endpoints, tls)))
    }
}

impl UrlAuthority {
    fn from_url(url: &Uri) -> Self {
        let host = normalize_host(url.authority().map_or("", |authority| authority.as_str())).into_owned();
        let is_tls = url.scheme_str() == Some("https");
        let port = url.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        Self { tls: is_tls.then(|| host.as_str().into()), host, port }
    }

    /// Resolves a host of the form `NAME.NAMESPACE.svc`, with or without the cluster domain, or
    /// `NAME.NAMESPACE` if that Service exists.
    fn service_backend(
        &self,
        from: &str,
        lookups: &IngressReferenceLookups<'_>,
    ) -> Option<(Backend, Option<BackendAddressDenied>)> {
        let short = self.host.strip_suffix(".svc.cluster.local").or(self.host.strip_suffix(".svc"));
        let (name, namespace) = short.unwrap_or(&self.host).split_once('.')?;
        let (Some(service), slices) = (lookups.find)(namespace, name) else {
            return short.map(|_| (Backend::default(), None));
        };
        let port = Some(ServiceBackendPort { number: Some(self.port.into()), name: None });
        let service_backend = IngressServiceBackend { name: name.to_owned(), port };
        let mut backend = Backend::from_service(namespace, &service_backend, Some(&service), &slices);
        backend.tls.clone_from(&self.tls);
        let check = |endpoint| lookups.destinations.check_endpoint(from, &service, endpoint);
        let refused = retain_allowed(&mut backend.endpoints, check);
        Some((backend, refused))
    }

    fn ip_backend(
        &self,
        from: &str,
        lookups: &IngressReferenceLookups<'_>,
    ) -> Option<(Backend, Option<BackendAddressDenied>)> {
        let mut endpoints = vec![SocketAddr::new(self.host.parse().ok()?, self.port)];
        let refused =
            retain_allowed(&mut endpoints, |address| lookups.destinations.check_address(from, address));
        Some((Backend::from_addresses(endpoints, self.tls.clone()), refused))
    }
}

/// Removes the endpoints that `check` denies, and returns the reason for the last denial.
fn retain_allowed(
    endpoints: &mut Vec<SocketAddr>,
    check: impl Fn(SocketAddr) -> Result<(), BackendAddressDenied>,
) -> Option<BackendAddressDenied> {
    let mut refused = None;
    endpoints.retain(|endpoint| check(*endpoint).inspect_err(|cause| refused = Some(*cause)).is_ok());
    refused
}
