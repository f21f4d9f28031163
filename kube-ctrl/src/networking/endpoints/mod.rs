//! Syncs the Endpoints object of each Service that has a selector with the pods it selects.

mod plan;
#[cfg(test)]
mod tests;

use crate::error::Result;
use crate::networking::backends;
use crate::objects::pods::Pod;
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Endpoints, Service};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The `endpoint-controller`, which keeps each Service's Endpoints in sync with the pods it selects.
#[derive(Debug)]
pub(crate) struct EndpointsController {
    services: Informer<Service>,
    pods: Informer<Pod>,
    endpoints: Informer<Endpoints>,
    /// Whether a key has been reconciled. Workers start only once the caches have synced, so by then the objects
    /// that existed at the start have been enqueued.
    has_started: Arc<AtomicBool>,
}

/// The observed state of a Service, or the leftover Endpoints of a deleted Service.
#[derive(Debug)]
pub(crate) enum EndpointsReconcileInput {
    /// The Endpoints of a deleted Service.
    Orphaned(Arc<Endpoints>),
    /// A Service, its selected pods and its current Endpoints.
    Service(Arc<Service>, Vec<Arc<Pod>>, Option<Arc<Endpoints>>),
}

impl EndpointsController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        backends::add_indexes(&informers.get(), &informers.get());
        Self {
            services: informers.get(),
            pods: informers.get(),
            endpoints: informers.get(),
            has_started: Arc::default(),
        }
    }
}

impl Reconcile for EndpointsController {
    type View = EndpointsReconcileInput;

    fn name(&self) -> &'static str {
        "endpoint-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Service>();
        let services = self.services.clone();
        wiring.watch::<Pod>(move |change| backends::affected_services(&services, change));

        let has_started = self.has_started.clone();
        wiring.watch::<Endpoints>(move |change| {
            let Some(endpoints) = change.latest() else { return Vec::new() };

            // Deleted Endpoints are created again if their Service still exists.
            let is_deleted = change.new.is_none();
            // A Service may have been deleted while no controller was running. Endpoints that appear later are left
            // alone, since a restore creates them before their Service.
            let may_be_orphaned = plan::is_managed(endpoints) && !has_started.load(Ordering::Relaxed);

            if is_deleted || may_be_orphaned { vec![Key::of(endpoints.as_ref())] } else { Vec::new() }
        });

        // After the start, the watch above would not bring back an orphan's key that an overflow has dropped.
        let informer = self.endpoints.clone();
        wiring.add_key_source(move || {
            let managed = informer.list().into_iter().filter(|endpoints| plan::is_managed(endpoints));
            Box::new(managed.map(|endpoints| Key::of(endpoints.as_ref())))
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<EndpointsReconcileInput>> {
        self.has_started.store(true, Ordering::Relaxed);

        let endpoints = self.endpoints.get(key);
        let Some(service) = self.services.get(key) else {
            return Ok(endpoints.map(EndpointsReconcileInput::Orphaned));
        };
        if backends::selector(&service).is_none() {
            return Ok(None);
        }
        let pods = backends::selected_pods(&self.pods, &service);
        Ok(Some(EndpointsReconcileInput::Service(service, pods, endpoints)))
    }

    fn plan(&self, view: &EndpointsReconcileInput, _: Timestamp) -> Plan {
        plan::plan(view)
    }

    fn cooldown(&self, view: &EndpointsReconcileInput) -> Duration {
        match view {
            EndpointsReconcileInput::Service(_, pods, _) => {
                backends::write_interval(pods.len(), plan::MAX_ADDRESSES)
            }
            EndpointsReconcileInput::Orphaned(_) => Duration::ZERO,
        }
    }
}
