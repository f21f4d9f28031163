//! Syncs the EndpointSlices of each Service that has a selector with the pods it selects.

mod hints;
mod plan;
#[cfg(test)]
mod tests;

use crate::metrics::Tally;
use crate::nodelifecycle::ZONE;
use crate::pods::Pod;
use crate::runner::{Informer, Informers, Key, Look, Plan, Reconcile, Wiring};
use crate::{Config, Result, backends};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::collections::BTreeMap;
use std::sync::Arc;

/// On a slice: its service.
pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// On a slice: who keeps it.
pub(crate) const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";

/// The most endpoints in a slice, unless the configuration says otherwise.
pub(crate) const CAPACITY: usize = 100;

const BY_SERVICE: &str = "service";

/// The controller `endpointslice-controller`.
#[derive(Debug)]
pub struct EndpointSliceController {
    services: Informer<Service>,
    pods: Informer<Pod>,
    nodes: Informer<Node>,
    slices: Informer<EndpointSlice>,
    capacity: usize,
}

/// A service, its pods and the slices it has.
#[derive(Debug)]
pub struct View {
    service: Arc<Service>,
    pods: Vec<Arc<Pod>>,
    slices: Vec<Arc<EndpointSlice>>,
    /// The zones of the pods' nodes, by node name.
    zones: BTreeMap<String, String>,
    /// All nodes, if the endpoints are to be divided by what zones have.
    nodes: Vec<Arc<Node>>,
    capacity: usize,
}

impl EndpointSliceController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        let slices: Informer<EndpointSlice> = informers.get();
        slices.index(BY_SERVICE, |slice| {
            service_of(slice, plan::MANAGER).map(|key| key.to_string()).into_iter().collect()
        });
        backends::index(&informers.get(), &informers.get());
        Self {
            services: informers.get(),
            pods: informers.get(),
            nodes: informers.get(),
            slices,
            capacity: CAPACITY,
        }
    }

    pub(crate) fn configured(informers: &Arc<Informers>, config: &Config) -> Self {
        Self { capacity: config.max_endpoints_per_slice, ..Self::new(informers) }
    }

    fn zones(&self, pods: &[Arc<Pod>]) -> BTreeMap<String, String> {
        let nodes = pods.iter().filter_map(|pod| self.nodes.get(&Key::cluster(crate::pods::node(pod))));
        let zone = |node: Arc<Node>| {
            let zone = node.metadata.labels.as_ref()?.get(ZONE)?.clone();
            Some((node.metadata.name.clone()?, zone))
        };
        nodes.filter_map(zone).collect()
    }
}

/// The service that a slice belongs to, if it is this manager's.
pub(crate) fn service_of(slice: &EndpointSlice, manager: &str) -> Option<Key> {
    let labels = slice.metadata.labels.as_ref()?;
    labels.get(MANAGED_BY).filter(|known| *known == manager)?;
    Some(Key::new(slice.metadata.namespace.clone()?, labels.get(SERVICE_NAME)?))
}

impl Reconcile for EndpointSliceController {
    type View = View;

    fn name(&self) -> &'static str {
        "endpoint-slice-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Service>();
        let services = self.services.clone();
        wiring.watch::<Pod>(move |change| backends::services_of(&services, change));
        let services = self.services.clone();
        wiring.watch::<Node>(move |change| {
            let [old, new] = [&change.old, &change.new].map(|node| node.as_ref().and_then(hints::processors));
            let concerned = if old == new { Vec::new() } else { services.list() };
            let concerned = concerned.iter().filter(|service| hints::by_part(service));
            concerned.map(|service| Key::of(service.as_ref())).collect()
        });
        wiring.watch::<EndpointSlice>(|change| {
            change.versions().filter_map(|slice| service_of(slice, plan::MANAGER)).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let ours = |service: &Arc<Service>| {
            backends::selector(service).is_some() && service.metadata.deletion_timestamp.is_none()
        };
        let Some(service) = self.services.get(key).filter(ours) else { return Ok(None) };
        let pods = backends::pods_of(&self.pods, &service);
        let mut slices = self.slices.by_index(BY_SERVICE, &key.to_string());
        slices.retain(|slice| slice.metadata.deletion_timestamp.is_none());
        let zones = self.zones(&pods);
        let nodes = if hints::by_part(&service) { self.nodes.list() } else { Vec::new() };
        Ok(Some(View { service, pods, slices, zones, nodes, capacity: self.capacity }))
    }

    fn plan(&self, view: &View, _: Timestamp) -> Plan {
        plan::plan(view)
    }

    fn count(&self, _: &View, look: &Look<'_>) -> Vec<Tally> {
        let result = if look.outcome.is_ok() { "success" } else { "error" };
        let mut tallies = look.changes("endpoint_slice_controller_changes");
        tallies.push(Tally::one("endpoint_slice_controller_syncs", [("result", result)]));
        tallies
    }
}
