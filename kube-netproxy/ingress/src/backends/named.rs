//! A destination that a namespace names by its host: in `auth-url`, or in an `ExternalName` Service.

use std::net::SocketAddr;

use k8s_openapi::api::networking::v1::{IngressServiceBackend, ServiceBackendPort};

use super::backend::Backend;
use super::destinations::{BackendAddressAuthorizer, BackendAddressDenied};
use super::lookups::ServiceLookups;
use super::resolver::LookupError;
use crate::resources::service::ServiceWithSlices;

/// A backend without the endpoints that the namespace may not reach.
#[derive(Debug, Default)]
pub(crate) struct CheckedBackend {
    pub(crate) backend: Backend,
    /// The reason for the last endpoint that was removed, if any was.
    pub(crate) refused: Option<BackendAddressDenied>,
}

#[derive(Debug)]
pub(crate) struct NamedDestination {
    /// The namespace that names the destination.
    pub(crate) namespace: String,
    /// The host, in lower case and without a trailing dot.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl NamedDestination {
    /// Resolves an IP address, or `NAME.NAMESPACE.svc` with or without the cluster domain. Services are looked up
    /// in the cache because the node's resolver does not know them. Returns `None` for any other host.
    pub(crate) fn fixed_backend(&self, lookups: &ServiceLookups<'_>) -> Option<CheckedBackend> {
        if let Some(name) = lookups.destinations.strip_service_domain(&self.host) {
            return Some(self.service_backend(name, lookups).unwrap_or_default());
        }
        let address = SocketAddr::new(self.host.parse().ok()?, self.port);
        Some(self.check_addresses(vec![address], lookups.destinations))
    }

    /// Resolves `NAME.NAMESPACE`. Returns `None` if there is no such Service.
    pub(crate) fn service_backend(&self, name: &str, lookups: &ServiceLookups<'_>) -> Option<CheckedBackend> {
        let (name, namespace) = name.split_once('.')?;
        let ServiceWithSlices { service, slices } = match lookups.destinations.find(namespace, name) {
            // Routes that are built without caches have only the caller's lookup.
            ServiceWithSlices { service: None, .. } => (lookups.find)(namespace, name),
            found => found,
        };
        let port = Some(ServiceBackendPort { number: Some(self.port.into()), name: None });
        let service = service?;
        let reference = IngressServiceBackend { name: name.to_owned(), port };
        let mut backend = Backend::from_service(namespace, &reference, Some(&service), &slices);
        // Requests that this namespace causes must not use up the share of the Service's namespace.
        backend.namespace = self.namespace.as_str().into();
        Some(retain_allowed(backend, |endpoint| {
            lookups.destinations.check_endpoint(&self.namespace, &service, endpoint)
        }))
    }

    /// Resolves the host with the node's resolver.
    pub(crate) async fn lookup(
        &self,
        destinations: &BackendAddressAuthorizer,
    ) -> Result<Backend, LookupError> {
        let addresses = destinations.resolver().lookup(&self.namespace, &self.host, self.port).await?;
        let CheckedBackend { backend, refused } = self.check_addresses(addresses, destinations);
        if let Some(reason) = refused {
            tracing::debug!(namespace = self.namespace, host = self.host, %reason, "refused an address");
        }
        Ok(backend)
    }

    fn check_addresses(
        &self,
        addresses: Vec<SocketAddr>,
        destinations: &BackendAddressAuthorizer,
    ) -> CheckedBackend {
        retain_allowed(Backend::from_addresses(&self.namespace, addresses), |address| {
            destinations.check_address(&self.namespace, address)
        })
    }
}

pub(super) fn retain_allowed(
    mut backend: Backend,
    check: impl Fn(SocketAddr) -> Result<(), BackendAddressDenied>,
) -> CheckedBackend {
    let mut refused = None;
    backend.endpoints.retain(|endpoint| match check(*endpoint) {
        Ok(()) => true,
        Err(cause) => {
            refused = Some(cause);
            false
        }
    });
    CheckedBackend { backend, refused }
}
