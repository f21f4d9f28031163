//! The public Endpoints controller, whose views hold complete Pod objects. The controller manager runs a
//! variant that uses trimmed pods.

use super::{EndpointsReconciler, EndpointsView, plan};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use crate::{Result, backends};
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
pub enum View {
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
    type View = View;

    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn wire(&self, wiring: &Wiring) {
        self.inner.wire(wiring);
        // Watch the full pod cache too, since either pod cache may be the last to see a change.
        let services = self.inner.services.clone();
        wiring.watch::<Pod>(move |change| backends::services_selecting(&services, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        Ok(self.inner.observe(key).await?.map(|view| match view {
            EndpointsView::Orphaned(endpoints) => View::Left(endpoints),
            EndpointsView::Service(service, pods, endpoints) => {
                let pods = pods.iter().filter_map(|pod| self.pods.get(&Key::of(pod.as_ref())));
                View::Service(service, pods.collect(), endpoints)
            }
        }))
    }

    fn plan(&self, view: &View, _: Timestamp) -> Plan {
        let trim =
            |pod: &Arc<Pod>| serde_json::from_slice(&serde_json::to_vec(&**pod).ok()?).ok().map(Arc::new);
        plan::plan(&match view {
            View::Left(endpoints) => EndpointsView::Orphaned(endpoints.clone()),
            View::Service(service, pods, endpoints) => EndpointsView::Service(
                service.clone(),
                pods.iter().filter_map(trim).collect(),
                endpoints.clone(),
            ),
        })
    }
}
