//! Syncs the EndpointSlices of each Service that has a selector with the pods it selects.

mod hints;
mod plan;
#[cfg(test)]
mod tests;
pub(crate) mod trigger_time;

use crate::config::Config;
use crate::error::Result;
use crate::metrics::MetricSample;
use crate::networking::backends;
use crate::objects::nodes::ZONE_LABEL;
use crate::objects::pods::{self, BY_NODE, Pod};
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

/// The label that names an EndpointSlice's Service.
pub(crate) const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The label that names the controller managing an EndpointSlice.
pub(crate) const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";

/// The number of endpoints from which the pause between writes stops growing, since traffic follows the slices.
const MAX_PACED_ENDPOINTS: usize = 250;

const BY_SERVICE: &str = "service";

/// The `endpointslice-controller`, which manages the EndpointSlices of Services with a selector.
#[derive(Debug)]
pub(crate) struct EndpointSliceController {
    services: Informer<Service>,
    pods: Informer<Pod>,
    nodes: Informer<Node>,
    slices: Informer<EndpointSlice>,
    /// The Services whose topology mode was `Auto` when they were last observed.
    auto_topology: Mutex<HashSet<Key>>,
    max_endpoints_per_slice: usize,
}

/// A Service with its selected pods and its existing EndpointSlices.
#[derive(Debug)]
pub(crate) struct EndpointSliceReconcileInput {
    service: Arc<Service>,
    pods: Vec<Arc<Pod>>,
    /// The selected pods that are left out because their Node does not exist.
    without_node: Vec<Arc<Pod>>,
    slices: Vec<Arc<EndpointSlice>>,
    /// The zones of the pods' nodes, by node name.
    zones: BTreeMap<String, String>,
    /// All nodes if the Service's topology mode is `Auto`, and otherwise empty.
    nodes: Vec<Arc<Node>>,
    was_topology_mode_auto: bool,
    max_endpoints_per_slice: usize,
}

impl EndpointSliceController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let slices: Informer<EndpointSlice> = informers.get();
        slices.index(BY_SERVICE, |slice| {
            service_of(slice, plan::MANAGER).map(|key| key.to_string()).into_iter().collect()
        });
        backends::add_indexes(&informers.get(), &informers.get());
        informers.get::<Pod>().index(BY_NODE, pods::node_index_keys);
        Self {
            services: informers.get(),
            pods: informers.get(),
            nodes: informers.get(),
            slices,
            auto_topology: Mutex::default(),
            max_endpoints_per_slice: config.max_endpoints_per_slice,
        }
    }

    fn has_node(&self, pod: &Pod) -> bool {
        let key = Key::cluster(pods::node_name(pod));
        self.nodes.get(&key).is_some() || self.nodes.unreadable().iter().any(|node| node.key() == key)
    }

    fn zones(&self, pods: &[Arc<Pod>]) -> BTreeMap<String, String> {
        let mut zones = BTreeMap::new();
        for pod in pods {
            if let Some(node) = self.nodes.get(&Key::cluster(pods::node_name(pod)))
                && let Some(name) = &node.metadata.name
                && let Some(zone) = node.metadata.labels.as_ref().and_then(|labels| labels.get(ZONE_LABEL))
                && !zone.is_empty()
            {
                zones.insert(name.clone(), zone.clone());
            }
        }
        zones
    }
}

/// Returns the key of an EndpointSlice's Service, if the slice's `managed-by` label equals `manager`.
pub(crate) fn service_of(slice: &EndpointSlice, manager: &str) -> Option<Key> {
    let labels = slice.metadata.labels.as_ref()?;
    if labels.get(MANAGED_BY)? != manager {
        return None;
    }
    Some(Key::new(slice.metadata.namespace.clone()?, labels.get(SERVICE_NAME)?))
}

impl Reconcile for EndpointSliceController {
    type View = EndpointSliceReconcileInput;

    fn name(&self) -> &'static str {
        "endpoint-slice-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Service>();
        let services = self.services.clone();
        wiring.watch::<Pod>(move |change| backends::affected_services(&services, change));

        // The hints of the topology mode `Auto` depend on the allocatable CPU of each zone.
        let services = self.services.clone();
        wiring.watch::<Node>(move |change| {
            let old = change.old.as_deref().and_then(hints::zone_and_cpu);
            let new = change.new.as_deref().and_then(hints::zone_and_cpu);
            if old == new {
                return Vec::new();
            }
            services
                .list()
                .iter()
                .filter(|service| hints::is_topology_mode_auto(service))
                .map(|service| Key::of(service.as_ref()))
                .collect()
        });

        // A pod is left out of the slices until its Node exists.
        let services = self.services.clone();
        let pods = self.pods.clone();
        wiring.watch::<Node>(move |change| {
            let (None, Some(added)) = (&change.old, &change.new) else { return Vec::new() };
            let mut keys = Vec::new();
            for pod in pods.by_index(BY_NODE, &Key::of(added.as_ref()).name) {
                keys.extend(backends::services_selecting(&services, &Change { old: None, new: Some(pod) }));
            }
            keys
        });

        wiring.watch::<EndpointSlice>(|change| {
            change.versions().filter_map(|slice| service_of(slice, plan::MANAGER)).collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<EndpointSliceReconcileInput>> {
        let was_topology_mode_auto = self.auto_topology.lock().remove(key);
        let Some(service) = self.services.get(key) else { return Ok(None) };
        if backends::selector(&service).is_none() {
            return Ok(None);
        }

        let (pods, without_node): (Vec<_>, Vec<_>) = backends::selected_pods(&self.pods, &service)
            .into_iter()
            .partition(|pod| backends::publishes_not_ready(&service) || self.has_node(pod));

        let mut slices = self.slices.by_index(BY_SERVICE, &key.to_string());
        slices.retain(|slice| slice.metadata.deletion_timestamp.is_none());
        let zones = self.zones(&pods);
        let is_auto = hints::is_topology_mode_auto(&service);
        if is_auto {
            self.auto_topology.lock().insert(key.clone());
        }

        let nodes = if is_auto { self.nodes.list() } else { Vec::new() };
        Ok(Some(EndpointSliceReconcileInput {
            service,
            pods,
            without_node,
            slices,
            zones,
            nodes,
            was_topology_mode_auto,
            max_endpoints_per_slice: self.max_endpoints_per_slice,
        }))
    }

    fn plan(&self, view: &EndpointSliceReconcileInput, _: Timestamp) -> Plan {
        plan::plan(view)
    }

    fn cooldown(&self, view: &EndpointSliceReconcileInput) -> Duration {
        backends::write_interval(view.pods.len(), MAX_PACED_ENDPOINTS)
    }

    fn count(
        &self,
        _: &EndpointSliceReconcileInput,
        reconciliation: &ReconcileSummary<'_>,
    ) -> Vec<MetricSample> {
        let result = if reconciliation.outcome.is_ok() { "success" } else { "error" };
        let mut samples = reconciliation.operation_samples("endpoint_slice_controller_changes");
        samples.push(MetricSample::one("endpoint_slice_controller_syncs", [("result", result)]));
        samples
    }
}
