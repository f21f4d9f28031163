//! Resolves the external authentication server named by `auth-url`.

use std::sync::Arc;

use http::Uri;
use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt;

use crate::annotations::reader::NGINX_PREFIX;
use crate::backends::backend::{Backend, TlsServerName};
use crate::backends::destinations::BackendAddressAuthorizer;
use crate::backends::lookups::ServiceLookups;
use crate::backends::named::{CheckedBackend, NamedDestination};
use crate::backends::resolver::LookupError;
use crate::protocol::host::normalize_host;
use crate::resources::events::WarningEvent;

/// The endpoints of an authentication server, excluding those that the Ingress's namespace may not reach.
#[derive(Debug)]
pub(super) enum ExternalAuthServer {
    /// A Service or an IP address.
    Fixed(Arc<Backend>),
    /// A DNS name whose addresses are checked for every request, since they can change.
    Resolved { namespace: String, destinations: Arc<BackendAddressAuthorizer> },
}

impl ExternalAuthServer {
    pub(super) fn new(
        url: &Uri,
        ingress: &Ingress,
        lookups: &ServiceLookups<'_>,
        problems: &mut Vec<WarningEvent>,
    ) -> Self {
        let destinations = Arc::new(lookups.destinations.for_authentication());
        let lookups = &ServiceLookups { destinations: &destinations, ..*lookups };

        let (server, tls) = parse_server(url, ingress.namespace().unwrap_or_default());
        // The short form `NAME.NAMESPACE` means a Service only if that exists, and is otherwise left to DNS.
        let fixed = server.fixed_backend(lookups).or_else(|| server.service_backend(&server.host, lookups));
        let Some(CheckedBackend { mut backend, refused }) = fixed else {
            return Self::Resolved { namespace: server.namespace, destinations };
        };

        let refusal = match refused {
            Some(cause) => Some(cause.to_string()),
            None => destinations.policy_denial(&backend.endpoints, "TCP"),
        };
        if let Some(cause) = refusal {
            let message = format!("{NGINX_PREFIX}auth-url: {} is not called: {cause}", server.host);
            problems.push(WarningEvent::new("DestinationRefused", message));
        }

        backend.tls = tls;
        Self::Fixed(Arc::new(backend))
    }

    /// Returns the endpoints for one subrequest to `url`.
    pub(super) async fn backend(&self, url: &Uri) -> Result<Arc<Backend>, LookupError> {
        let (namespace, destinations) = match self {
            Self::Fixed(backend) => return Ok(backend.clone()),
            Self::Resolved { namespace, destinations } => (namespace, destinations),
        };
        let (server, tls) = parse_server(url, namespace.clone());
        let mut backend = server.lookup(destinations).await?;
        backend.tls = tls;
        Ok(Arc::new(backend))
    }
}

/// Returns the server of a URL, and its TLS server name if the URL uses HTTPS.
fn parse_server(url: &Uri, namespace: String) -> (NamedDestination, Option<TlsServerName>) {
    let host = normalize_host(url.authority().map_or("", |authority| authority.as_str())).into_owned();
    let is_https = url.scheme_str() == Some("https");
    let tls = if is_https { Some(TlsServerName::Host(host.as_str().into())) } else { None };
    let port = url.port_u16().unwrap_or(if is_https { 443 } else { 80 });
    (NamedDestination { namespace, host, port }, tls)
}
