//! Mirrors custom Endpoints to EndpointSlices, which proxies route by.

mod plan;
#[cfg(test)]
mod tests;

use crate::config::Config;
use crate::error::Result;
use crate::metrics::MetricSample;
use crate::networking::endpointslice::service_of;
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Endpoints, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::sync::Arc;

const BY_SERVICE: &str = "mirrored service";
const SKIP_MIRROR_LABEL: &str = "endpointslice.kubernetes.io/skip-mirror";
/// The annotation of an Endpoints object that is a leader election lock, which is not mirrored.
const LEADER_ANNOTATION: &str = "control-plane.alpha.kubernetes.io/leader";

/// The controller `endpointslice-mirroring-controller`. It skips Services with a selector, whose slices the
/// EndpointSlice controller manages.
#[derive(Debug)]
pub(crate) struct EndpointSliceMirroringController {
    services: Informer<Service>,
    endpoints: Informer<Endpoints>,
    slices: Informer<EndpointSlice>,
    max_endpoints_per_subset: usize,
}

/// The Endpoints to mirror, if any, and the existing mirrored EndpointSlices.
#[derive(Debug)]
pub(crate) struct MirroringReconcileInput {
    endpoints: Option<Arc<Endpoints>>,
    slices: Vec<Arc<EndpointSlice>>,
}

impl EndpointSliceMirroringController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let slices: Informer<EndpointSlice> = informers.get();
        slices.index(BY_SERVICE, |slice| {
            service_of(slice, plan::MANAGER).map(|key| key.to_string()).into_iter().collect()
        });
        Self {
            services: informers.get(),
            endpoints: informers.get(),
            slices,
            max_endpoints_per_subset: config.max_mirrored_endpoints,
        }
    }
}

fn has_selector(service: &Service) -> bool {
    service.spec.iter().flat_map(|spec| &spec.selector).any(|selector| !selector.is_empty())
}

fn should_mirror(endpoints: &Endpoints) -> bool {
    let meta = &endpoints.metadata;
    let is_skipped = meta
        .labels
        .as_ref()
        .is_some_and(|labels| labels.get(SKIP_MIRROR_LABEL).is_some_and(|skip| skip == "true"));
    let is_leader_lock =
        meta.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(LEADER_ANNOTATION));
    !is_skipped && !is_leader_lock
}

impl Reconcile for EndpointSliceMirroringController {
    type View = MirroringReconcileInput;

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

    async fn observe(&self, key: &Key) -> Result<Option<MirroringReconcileInput>> {
        let slices = self.slices.by_index(BY_SERVICE, &key.to_string());
        let endpoints = match self.services.get(key) {
            Some(service) if !has_selector(&service) => {
                self.endpoints.get(key).filter(|found| should_mirror(found))
            }
            _ => None,
        };

        // With nothing to mirror, slices that were mirrored earlier must still be deleted.
        if endpoints.is_none() && slices.is_empty() {
            return Ok(None);
        }
        Ok(Some(MirroringReconcileInput { endpoints, slices }))
    }

    fn plan(&self, view: &MirroringReconcileInput, _: Timestamp) -> Plan {
        plan::plan(view, self.max_endpoints_per_subset)
    }

    fn count(&self, _: &MirroringReconcileInput, reconciliation: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        let mut samples = reconciliation.operation_samples("endpoint_slice_mirroring_controller_changes");
        let metric = "endpoint_slice_mirroring_controller_endpoints_sync_duration";
        samples.push(MetricSample::of(metric, [], reconciliation.took.as_secs_f64()));
        samples
    }
}
