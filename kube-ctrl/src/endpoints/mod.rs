//! Syncs the Endpoints object of each Service that has a selector with the pods it selects.

mod plan;
#[cfg(test)]
mod tests;
mod whole;

pub use whole::{EndpointsController, View};

use crate::pods::Pod;
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use crate::{Result, backends};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Endpoints, Service};
use std::sync::Arc;

/// The controller `endpoint-controller`.
#[derive(Debug)]
pub(crate) struct Keeper {
    services: Informer<Service>,
    pods: Informer<Pod>,
    endpoints: Informer<Endpoints>,
}

/// A service, or the endpoints left of one.
#[derive(Debug)]
pub(crate) enum Seen {
    /// The service is gone.
    Left(Arc<Endpoints>),
    /// The service, its pods and its endpoints.
    Service(Arc<Service>, Vec<Arc<Pod>>, Option<Arc<Endpoints>>),
}

impl Keeper {
    /// A controller over shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        backends::index(&informers.get(), &informers.get());
        Self { services: informers.get(), pods: informers.get(), endpoints: informers.get() }
    }
}

impl Reconcile for Keeper {
    type View = Seen;

    fn name(&self) -> &'static str {
        "endpoint-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Service>();
        let services = self.services.clone();
        wiring.watch::<Pod>(move |change| backends::services_of(&services, change));
        wiring.watch::<Endpoints>(|change| {
            let lost = change.old.as_ref().filter(|_| change.new.is_none());
            // The service may have gone while no controller ran.
            let found =
                change.new.as_ref().filter(|endpoints| change.old.is_none() && plan::is_ours(endpoints));
            lost.or(found).map(|endpoints| Key::of(endpoints.as_ref())).into_iter().collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Seen>> {
        let endpoints = self.endpoints.get(key);
        let Some(service) = self.services.get(key) else { return Ok(endpoints.map(Seen::Left)) };
        if backends::selector(&service).is_none() {
            return Ok(None);
        }
        let pods = backends::pods_of(&self.pods, &service);
        Ok(Some(Seen::Service(service, pods, endpoints)))
    }

    fn plan(&self, view: &Seen, _: Timestamp) -> Plan {
        plan::plan(view)
    }
}
