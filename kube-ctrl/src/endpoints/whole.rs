//! The controller for programs that look at its views, which have whole pods. A manager runs it without them.

use super::{Keeper, Seen, plan};
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use crate::{Result, backends};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Endpoints, Pod, Service};
use std::sync::Arc;

/// The controller `endpoint-controller`.
#[derive(Debug)]
pub struct EndpointsController {
    keeper: Keeper,
    pods: Informer<Pod>,
}

/// A Service, or the leftover Endpoints of a deleted one.
#[derive(Debug)]
pub enum View {
    /// The service is gone.
    Left(Arc<Endpoints>),
    /// The service, its pods and its endpoints.
    Service(Arc<Service>, Vec<Arc<Pod>>, Option<Arc<Endpoints>>),
}

impl EndpointsController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        Self { keeper: Keeper::new(informers), pods: informers.get() }
    }
}

impl Reconcile for EndpointsController {
    type View = View;

    fn name(&self) -> &'static str {
        self.keeper.name()
    }

    fn wire(&self, wiring: &Wiring) {
        self.keeper.wire(wiring);
        // Either cache of pods may be the last to hear of a change.
        let services = self.keeper.services.clone();
        wiring.watch::<Pod>(move |change| backends::selecting(&services, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        Ok(self.keeper.observe(key).await?.map(|seen| match seen {
            Seen::Left(endpoints) => View::Left(endpoints),
            Seen::Service(service, pods, endpoints) => {
                let pods = pods.iter().filter_map(|pod| self.pods.get(&Key::of(pod.as_ref())));
                View::Service(service, pods.collect(), endpoints)
            }
        }))
    }

    fn plan(&self, view: &View, _: Timestamp) -> Plan {
        let held =
            |pod: &Arc<Pod>| serde_json::from_slice(&serde_json::to_vec(&**pod).ok()?).ok().map(Arc::new);
        plan::plan(&match view {
            View::Left(endpoints) => Seen::Left(endpoints.clone()),
            View::Service(service, pods, endpoints) => {
                Seen::Service(service.clone(), pods.iter().filter_map(held).collect(), endpoints.clone())
            }
        })
    }
}
