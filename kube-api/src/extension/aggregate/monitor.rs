//! Monitors one aggregated API behind a Service: checks its availability and fetches its discovery and
//! OpenAPI documents.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::stream::{BoxStream, SelectAll};
use futures::{FutureExt, StreamExt};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Error;
use kube_api_schema::object::text;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::available::unavailable_condition;
use super::status::{self, AvailableCondition};
use crate::catalog::aggregated::backend::ApiBackend;
use crate::catalog::aggregated::documents::AggregatedApiDocuments;
use crate::catalog::aggregated::remote::{ExtensionServerDialer, RemoteBackend, ServiceReference};
use crate::catalog::view::{StaticGroupResource, follow};
use crate::registry::{ApiServiceOutage, Registry};

/// The interval between availability checks of a healthy API.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The backoff after a failed check. Doubles on each failure, up to `CHECK_INTERVAL`.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
/// The delay that batches a burst of changes into one check.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(50);
/// The kinds whose changes trigger an availability check.
const WATCHED_KINDS: [StaticGroupResource; 2] = [("", "services"), ("discovery.k8s.io", "endpointslices")];

/// The maximum number of series in the outage metric. When it is reached, all counters are reset.
const MAX_OUTAGE_SERIES: usize = 1024;

/// A handle to the task that monitors one `APIService`. Dropping the handle aborts the task.
#[derive(Debug)]
pub(super) struct AvailabilityMonitor {
    pub(super) spec: Value,
    pub(super) remote: Arc<RemoteBackend>,
    cached_documents: Arc<Mutex<Arc<AggregatedApiDocuments>>>,
    _task: AbortOnDropHandle<()>,
}

impl AvailabilityMonitor {
    /// Starts monitoring an `APIService`, with `documents` as its initial discovery and OpenAPI documents.
    /// Notifies `changed` whenever those documents change.
    pub(super) fn start(
        name: &str,
        spec: &Value,
        dialer: &Arc<ExtensionServerDialer>,
        registry: &Weak<Registry>,
        documents: Arc<AggregatedApiDocuments>,
        changed: &Arc<Notify>,
    ) -> Self {
        let remote = Arc::new(RemoteBackend::new(spec, Arc::clone(dialer)));
        let cached_documents = Arc::new(Mutex::new(documents));
        let monitor_task = AvailabilityCheckTask {
            name: name.to_owned(),
            group: text(spec, "/group").to_owned(),
            version: text(spec, "/version").to_owned(),
            registry: Weak::clone(registry),
            backend: ApiBackend::Remote(Arc::clone(&remote)),
            reference: remote.reference.clone(),
            cached_documents: Arc::clone(&cached_documents),
            changed: Arc::clone(changed),
        };
        let task = AbortOnDropHandle::new(tokio::spawn(monitor_task.run()));
        Self { spec: spec.clone(), remote, cached_documents, _task: task }
    }

    pub(super) fn documents(&self) -> Arc<AggregatedApiDocuments> {
        Arc::clone(&self.cached_documents.lock())
    }
}

struct AvailabilityCheckTask {
    name: String,
    group: String,
    version: String,
    registry: Weak<Registry>,
    backend: ApiBackend,
    reference: ServiceReference,
    cached_documents: Arc<Mutex<Arc<AggregatedApiDocuments>>>,
    changed: Arc<Notify>,
}

impl AvailabilityCheckTask {
    async fn run(self) {
        let Some(mut changes) = self.registry.upgrade().map(|registry| self.changes(&registry)) else {
            return;
        };
        let mut backoff = INITIAL_BACKOFF;
        let mut was_available = true;
        loop {
            // The documents are published first, so that they are there once the API is marked available.
            let (condition, documents) = match self.check_availability().await {
                Ok(documents) => (AvailableCondition::PASSED, documents),
                Err(condition) => (condition, AggregatedApiDocuments::default()),
            };
            self.publish(documents);

            let Some(registry) = self.registry.upgrade() else { return };
            let is_recorded = self.write_condition(&registry, &condition).await;
            if was_available && !condition.is_available() {
                tracing::debug!(name = self.name, reason = condition.reason, "APIService became unavailable");
                count_outage(&registry, &self.name, condition.reason);
            }
            was_available = condition.is_available();
            drop(registry);

            let delay;
            if condition.is_available() && is_recorded {
                delay = CHECK_INTERVAL;
                backoff = INITIAL_BACKOFF;
            } else {
                delay = backoff;
                backoff = (backoff * 2).min(CHECK_INTERVAL);
            }

            // A change cuts the delay short. The next check also covers the changes that follow it closely.
            if let Ok(Some(())) = tokio::time::timeout(delay, changes.next()).await {
                tokio::time::sleep(DEBOUNCE_DELAY).await;
                while let Some(Some(())) = changes.next().now_or_never() {}
            }
        }
    }

    /// Returns a stream that yields on every change to a Service or EndpointSlice in the Service's namespace.
    fn changes(&self, registry: &Registry) -> SelectAll<BoxStream<'static, ()>> {
        let mut changes = SelectAll::new();
        for kind in WATCHED_KINDS {
            if let Some((cache, filter)) = registry.filtered_watch_source(kind, &self.reference.namespace, "")
            {
                // Skip the initial list, because the first check runs anyway.
                changes.push(follow(cache, filter).skip(1).map(drop).boxed());
            }
        }
        changes
    }

    /// Returns the API's documents if it is available, and otherwise the condition that says why not.
    async fn check_availability(&self) -> Result<AggregatedApiDocuments, AvailableCondition> {
        match self.check_service().await {
            Ok(None) => {}
            Ok(Some(condition)) => return Err(condition),
            Err(error) => {
                let ServiceReference { namespace, name, .. } = &self.reference;
                let message = format!("service/{name} in {namespace:?} cannot be checked due to: {error}");
                return Err(AvailableCondition::unknown("ServiceAccessError", message));
            }
        }

        AggregatedApiDocuments::fetch(&self.backend, &self.group, &self.version).await.map_err(|error| {
            let address = self.reference.address();
            let url = format!("https://{address}/apis/{}/{}", self.group, self.version);
            let message = format!("failing or missing response from {url}: {error}");
            AvailableCondition::unavailable("FailedDiscoveryCheck", message)
        })
    }

    /// Returns a false condition if the Service cannot serve the API.
    async fn check_service(&self) -> Result<Option<AvailableCondition>, Error> {
        let registry =
            self.registry.upgrade().ok_or_else(|| Error::internal("the server is shutting down"))?;
        let ServiceReference { namespace, name, .. } = &self.reference;
        let service = registry.lookup("", "services", namespace, name).await?;
        let slices = Lookup::list(&*registry.reader, "discovery.k8s.io", "endpointslices", namespace).await?;
        Ok(unavailable_condition(&self.reference, service.as_deref(), &slices))
    }

    /// Writes the condition, and returns `false` if that must be retried.
    async fn write_condition(&self, registry: &Registry, condition: &AvailableCondition) -> bool {
        match status::write(registry, &self.name, condition).await {
            // The deletion of the `APIService` is about to stop this task.
            Ok(()) | Err(Error::NotFound(_)) => true,
            Err(error) => {
                tracing::debug!(name = self.name, %error, "failed to write APIService status, will retry");
                false
            }
        }
    }

    fn publish(&self, documents: AggregatedApiDocuments) {
        let mut cached_documents = self.cached_documents.lock();
        if **cached_documents != documents {
            *cached_documents = Arc::new(documents);
            self.changed.notify_one();
        }
    }
}

fn count_outage(registry: &Registry, name: &str, reason: &str) {
    let mut outages = registry.apiservice_outages.lock();
    if outages.len() >= MAX_OUTAGE_SERIES {
        outages.clear();
    }

    let outage = ApiServiceOutage { name: name.to_owned(), reason: reason.to_owned() };
    *outages.entry(outage).or_default() += 1;
}
