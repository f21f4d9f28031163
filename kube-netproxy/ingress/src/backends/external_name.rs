//! Ingress backends that are Services of type `ExternalName`.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::networking::v1::IngressServiceBackend;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use super::backend::{Backend, TlsServerName};
use super::destinations::BackendAddressAuthorizer;
use super::lookups::ServiceLookups;
use super::named::{CheckedBackend, NamedDestination, retain_allowed};
use super::resolver::LookupError;
use crate::resources::service::find_port;

/// How long addresses are used before the name is resolved again, and how long after a failure.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit on requests that wait for the host. It ends the loop if the name leads back to this Ingress.
const MAX_PENDING_REQUESTS: usize = 1024;

/// A host outside the cluster, which is resolved when requests need it.
#[derive(Debug)]
pub(crate) struct ExternalHost {
    destination: NamedDestination,
    destinations: Arc<BackendAddressAuthorizer>,
    resolved: Mutex<Resolution>,
    pending: Semaphore,
}

/// A host's addresses, and the time until which they are used.
#[derive(Debug)]
struct Resolution {
    backend: Arc<Backend>,
    expires: Instant,
}

/// Resolves an Ingress's backend. Returns `None` unless the Service is an `ExternalName` and the port is known.
pub(crate) fn external_name_backend(
    service: &Service,
    reference: &IngressServiceBackend,
    lookups: &ServiceLookups<'_>,
) -> Option<CheckedBackend> {
    let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() == Some("ExternalName"))?;
    let host = spec.external_name.as_ref()?.trim_end_matches('.').to_ascii_lowercase();
    // The Service need not list its ports, since they mean nothing to DNS.
    let port = match find_port(service, reference) {
        Some(ServicePort { target_port: Some(IntOrString::Int(port @ 1..)), .. }) => *port,
        Some(listed) => listed.port,
        None => reference.port.as_ref()?.number?,
    };
    let destination = NamedDestination { namespace: service.namespace()?, host, port: port.try_into().ok()? };

    if let Some(fixed) = destination.fixed_backend(lookups) {
        let checked = retain_allowed(fixed.backend, |address| lookups.destinations.check_not_proxy(address));
        return Some(CheckedBackend { backend: checked.backend, refused: fixed.refused.or(checked.refused) });
    }

    let mut backend = Backend::from_addresses(&destination.namespace, Vec::new());
    backend.external = Some(Box::new(ExternalHost {
        destination,
        destinations: lookups.destinations.clone(),
        resolved: Mutex::new(Resolution { backend: Arc::default(), expires: Instant::now() }),
        pending: Semaphore::new(MAX_PENDING_REQUESTS),
    }));
    Some(CheckedBackend { backend, refused: None })
}

impl ExternalHost {
    /// Returns the host's addresses with the protocol of `settings`, and a permit to hold until the response
    /// begins. Returns `None` if too many requests are pending. After a failed lookup the last addresses stay.
    pub(crate) async fn resolve(&self, settings: &Backend) -> Option<(Arc<Backend>, SemaphorePermit<'_>)> {
        let permit = self.pending.try_acquire().ok()?;

        // The lock is held during the lookup, so that concurrent requests share one.
        let mut resolved = self.resolved.lock().await;
        if resolved.expires <= Instant::now() {
            let host = self.destination.host.as_str();
            let lifetime = match timeout(LOOKUP_TIMEOUT, self.lookup(settings)).await {
                Ok(Ok(backend)) => {
                    resolved.backend = Arc::new(backend);
                    REFRESH_INTERVAL
                }
                Ok(Err(error)) => {
                    tracing::debug!(host, %error, "failed to resolve an ExternalName's host");
                    RETRY_INTERVAL
                }
                Err(_elapsed) => {
                    tracing::debug!(host, "timed out resolving an ExternalName's host");
                    RETRY_INTERVAL
                }
            };
            resolved.expires = Instant::now() + lifetime;
        }
        Some((resolved.backend.clone(), permit))
    }

    async fn lookup(&self, settings: &Backend) -> Result<Backend, LookupError> {
        let found = self.destination.lookup(&self.destinations).await?;
        let mut backend = retain_allowed(found, |address| self.destinations.check_not_proxy(address)).backend;

        // The resolver puts the IP family first that this node can reach.
        let is_ipv4 = backend.endpoints.first().map(|first| first.is_ipv4());
        backend.endpoints.retain(|address| Some(address.is_ipv4()) == is_ipv4);
        backend.http2 = settings.http2;
        backend.connect_timeout = settings.connect_timeout;
        backend.retries = settings.retries;
        if settings.tls.is_some() {
            backend.tls = Some(TlsServerName::Host(self.destination.host.as_str().into()));
        }
        Ok(backend)
    }
}
