//! Mirrors custom Endpoints to EndpointSlices, which proxies route by.

mod plan;
#[cfg(test)]
mod tests;

use crate::endpointslice::service_of;
use crate::metrics::Tally;
use crate::runner::{Informer, Informers, Key, Look, Plan, Reconcile, Wiring};
use crate::{Config, Result, backends};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Endpoints, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::sync::Arc;

/// The most addresses of a subset that are mirrored, by default.
pub(crate) const CAPACITY: usize = 1000;
const BY_SERVICE: &str = "mirrored service";
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
/// Endpoints that are somebody's lock and lead nowhere.
const LEADER: &str = "control-plane.alpha.kubernetes.io/leader";

/// The controller `endpointslice-mirroring-controller`. It skips Services with a selector, whose slices the
/// EndpointSlice controller manages.
#[derive(Debug)]
pub struct EndpointSliceMirroringController {
    services: Informer<Service>,
    endpoints: Informer<Endpoints>,
    slices: Informer<EndpointSlice>,
    capacity: usize,
}

/// Endpoints to mirror, if there are any, and their slices.
#[derive(Debug)]
pub struct View {
    endpoints: Option<Arc<Endpoints>>,
    slices: Vec<Arc<EndpointSlice>>,
}

impl EndpointSliceMirroringController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        let slices: Informer<EndpointSlice> = informers.get();
        slices.index(BY_SERVICE, |slice| {
            service_of(slice, plan::MANAGER).map(|key| key.to_string()).into_iter().collect()
        });
        Self { services: informers.get(), endpoints: informers.get(), slices, capacity: CAPACITY }
    }

    /// Creates the mirroring controller with the endpoint limit of `config`.
    pub fn configured(informers: &Arc<Informers>, config: &Config) -> Self {
        Self { capacity: config.max_mirrored_endpoints, ..Self::new(informers) }
    }
}

fn is_hand_written(endpoints: &Endpoints) -> bool {
    let meta = &endpoints.metadata;
    let skips =
        meta.labels.as_ref().is_some_and(|labels| labels.get(SKIP).is_some_and(|skip| skip == "true"));
    let leads = meta.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(LEADER));
    !skips && !leads && meta.deletion_timestamp.is_none()
}

impl Reconcile for EndpointSliceMirroringController {
    type View = View;

    fn name(&self) -> &'static str {
        "endpoint-slice-mirroring-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Endpoints>();
        wiring.primary::<Service>();
        wiring.watch::<EndpointSlice>(|change| {
            change.versions().filter_map(|slice| service_of(slice, plan::MANAGER)).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let slices = self.slices.by_index(BY_SERVICE, &key.to_string());
        let plain = self.services.get(key).filter(|service| backends::selector(service).is_none());
        let endpoints = plain.and_then(|_| self.endpoints.get(key)).filter(|found| is_hand_written(found));
        Ok((endpoints.is_some() || !slices.is_empty()).then_some(View { endpoints, slices }))
    }

    fn plan(&self, view: &View, _: Timestamp) -> Plan {
        plan::plan(view, self.capacity)
    }

    fn count(&self, _: &View, look: &Look<'_>) -> Vec<Tally> {
        let mut tallies = look.changes("endpoint_slice_mirroring_controller_changes");
        let took = look.took.as_secs_f64();
        tallies.push(Tally::of("endpoint_slice_mirroring_controller_endpoints_sync_duration", [], took));
        tallies
    }
}
