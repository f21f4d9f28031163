//! The public Endpoints controller, which exposes complete Pod objects. The controller manager runs a variant
//! that caches only the pod fields that it needs.

use super::{EndpointsReconcileInput, EndpointsReconciler, plan};
use crate::error::Result;
use crate::networking::backends;
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Endpoints, Pod, Service};
use std::sync::Arc;

/// The `endpoint-controller`, which keeps each Service's Endpoints in sync with the pods it selects.
#[derive(Debug)]
pub struct EndpointsController {
    inner: EndpointsReconciler,
    pods: Informer<Pod>,
}

/// A Service, or the leftover Endpoints of a deleted one.
#[derive(Debug)]
pub enum ServiceEndpointsReconcileInput {
    /// The Endpoints of a deleted Service.
    Left(Arc<Endpoints>),
    /// A Service, its selected pods and its current Endpoints.
    Service(Arc<Service>, Vec<Arc<Pod>>, Option<Arc<Endpoints>>),
}

impl EndpointsController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        Self { inner: EndpointsReconciler::new(informers), pods: informers.get() }
    }
}

impl Reconcile for EndpointsController {
    type View = ServiceEndpointsReconcileInput;

    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn wire(&self, wiring: &Wiring) {
        self.inner.wire(wiring);
        // Also watch the cache of complete Pod objects, since either that cache or the one of trimmed pods
        // may be the last to see a change.
        let services = self.inner.services.clone();
        wiring.watch::<Pod>(move |change| backends::services_selecting(&services, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<ServiceEndpointsReconcileInput>> {
        Ok(self.inner.observe(key).await?.map(|view| match view {
            EndpointsReconcileInput::Orphaned(endpoints) => ServiceEndpointsReconcileInput::Left(endpoints),
            EndpointsReconcileInput::Service(service, pods, endpoints) => {
                let pods = pods.iter().filter_map(|pod| self.pods.get(&Key::of(pod.as_ref())));
                ServiceEndpointsReconcileInput::Service(service, pods.collect(), endpoints)
            }
        }))
    }

    fn plan(&self, view: &ServiceEndpointsReconcileInput, _: Timestamp) -> Plan {
        let trim =
            |pod: &Arc<Pod>| serde_json::from_str(&serde_json::to_string(&**pod).ok()?).ok().map(Arc::new);
        plan::plan(&match view {
            ServiceEndpointsReconcileInput::Left(endpoints) => {
                EndpointsReconcileInput::Orphaned(endpoints.clone())
            }
            ServiceEndpointsReconcileInput::Service(service, pods, endpoints) => {
                EndpointsReconcileInput::Service(
                    service.clone(),
                    pods.iter().filter_map(trim).collect(),
                    endpoints.clone(),
                )
            }
        })
    }
}
