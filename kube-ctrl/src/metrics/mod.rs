//! The controllers' Prometheus metrics, under upstream's names.
//!
//! | metric | labels | what it is |
//! |---|---|---|
//! | `workqueue_adds_total`, `workqueue_retries_total` | `name` | keys added to a work queue, and those among them that are delayed or requeued |
//! | `workqueue_depth` | `name` | keys waiting |
//! | `workqueue_queue_duration_seconds`, `workqueue_work_duration_seconds` | `name` | how long keys wait, and are worked on |
//! | `workqueue_unfinished_work_seconds`, `workqueue_longest_running_processor_seconds` | `name` | what is being worked on now |
//! | `job_controller_job_syncs_total`, `…_job_sync_duration_seconds` | `completion_mode`, `result`, `action` | syncs of Jobs |
//! | `job_controller_jobs_finished_total`, `…_job_pods_finished_total` | `completion_mode`, `result`; of jobs also `reason` | finished Jobs and pods |
//! | `job_controller_job_pods_creation_total` | `reason`, `status` | pods of Jobs |
//! | `cronjob_controller_job_creation_skew_duration_seconds` | | how late a CronJob's Job is created |
//! | `ttl_after_finished_controller_job_deletion_duration_seconds` | | how late a Job is deleted |
//! | `pod_gc_collector_force_delete_pods_total` | `namespace`, `reason` | force-deleted pods |
//! | `taint_eviction_controller_pod_deletions_total`, `…_pod_deletion_duration_seconds` | | evicted pods, and how late |
//! | `node_collector_update_node_health_duration_seconds` | | node health checks |
//! | `endpoint_slice_controller_changes`, `endpoint_slice_mirroring_controller_changes` | `operation` | writes of slices |
//! | `endpoint_slice_controller_syncs` | `result` | syncs of Services |
//! | `endpoint_slice_mirroring_controller_endpoints_sync_duration` | | syncs of Endpoints |
//! | `garbagecollector_controller_resources_sync_error_total` | | how often API discovery failed |
//! | `root_ca_cert_publisher_sync_total`, `…_sync_duration_seconds` | `code` | syncs of namespaces |
//! | `resourceclaim_controller_creates_total` | `status`, `admin_access` | ResourceClaims created for pods |
//! | `ephemeral_volume_controller_create_total`, `…_create_failures_total` | | PVCs created for pods |
//! | `horizontal_pod_autoscaler_controller_desired_replicas` | `namespace`, `hpa_name` | desired replicas |
//! | `horizontal_pod_autoscaler_controller_reconciliations_total`, `…_reconciliation_duration_seconds` | `action`, `error` | syncs of autoscalers |
//! | `horizontal_pod_autoscaler_controller_metric_computation_total`, `…_duration_seconds` | `action`, `error`, `metric_type` | metric computations |
//! | `statefulset_controller_statefulset_max_unavailable`, `…_unavailable_replicas` | `statefulset_namespace`, `statefulset_name`, `pod_management_policy` | how many pods may be unavailable, and how many are |
//! | `node_ipam_controller_cidrset_cidrs_allocations_total`, `…_releases_total` | `clusterCIDR` | pod CIDRs allocated and released |
//! | `node_ipam_controller_cirdset_max_cidrs`, `…_cidrset_usage_cidrs` | `clusterCIDR` | pod CIDRs in the pool, and the fraction allocated |
//! | `node_ipam_controller_cidrset_allocation_tries_per_request` | `clusterCIDR` | CIDRs tried that were already allocated |
//! | `attachdetach_controller_total_volumes` | `plugin_name`, `state` | volumes to attach, and attached |
//! | `attach_detach_controller_attachdetach_controller_forced_detaches` | `reason` | volumes force-detached from nodes that may still use them |
//! | `storage_count_attachable_volumes_in_use` | `node`, `volume_plugin` | volumes of pods |
//! | `running_managed_controllers` | `manager`, `name` | running controllers |
//! | `node_collector_zone_size`, `…_zone_health`, `…_unhealthy_nodes_in_zone` | `zone` | nodes |
//! | `pv_collector_bound_pv_count`, `…_unbound_pv_count` | `storage_class` | volumes |
//! | `pv_collector_bound_pvc_count`, `…_unbound_pvc_count` | `namespace`, `storage_class`, `volume_attributes_class` | PVCs |
//! | `horizontal_pod_autoscaler_controller_num_horizontal_pod_autoscalers` | | autoscalers |

mod census;
mod levels;
mod queues;
mod tallies;

#[cfg(test)]
mod tests;

use crate::runner::{Informers, Queue};
use census::Census;
use levels::Levels;
pub(crate) use levels::Measured;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
pub(crate) use queues::Counted;
use queues::Queues;
use std::fmt;
use std::sync::{Arc, Weak};
use tallies::Tallies;
pub use tallies::Tally;

/// The Prometheus metrics of a [`ControllerManager`](crate::ControllerManager). Clones share the values;
/// [`register`](Metrics::register) exposes them.
#[derive(Clone, Debug, Default)]
pub struct Metrics(Arc<Inside>);

#[derive(Debug, Default)]
struct Inside {
    queues: Queues,
    tallies: Tallies,
    running: Family<[(&'static str, &'static str); 2], Gauge>,
    census: Mutex<Option<Census>>,
    levels: Levels,
}

/// What is found out when somebody asks.
#[derive(Debug)]
struct Asked(Metrics);

impl Metrics {
    /// Adds everything to a registry. Counters get the suffix `_total` when they are encoded.
    pub fn register(&self, registry: &mut Registry) {
        self.0.queues.register(registry);
        self.0.tallies.register(registry);
        let help = "Indicates where instances of a controller are currently running";
        registry.register("running_managed_controllers", help, self.0.running.clone());
        registry.register_collector(Box::new(Asked(self.clone())));
    }

    /// The counters of one more queue. Queues of one name count together, as upstream's do.
    pub(crate) fn queue(&self, name: &'static str) -> Counted {
        self.0.queues.add(name)
    }

    /// Also looks at a queue when somebody asks.
    pub(crate) fn watch(&self, name: &'static str, queue: &Arc<Queue>) {
        self.0.queues.watch(name, queue);
    }

    /// Takes note of what a controller has done.
    pub(crate) fn add(&self, tally: Tally) {
        self.0.tallies.add(tally);
    }

    /// A controller begins to work.
    pub(crate) fn runs(&self, controller: &'static str) {
        let labels = [("manager", "kube-controller-manager"), ("name", controller)];
        self.0.running.get_or_create(&labels).set(1);
    }

    /// Also asks somebody how things stand.
    pub(crate) fn ask(&self, measured: Weak<dyn Measured>) {
        self.0.levels.add(measured);
    }

    /// Also counts the objects in these caches.
    pub(crate) fn count_objects(&self, informers: &Informers) {
        *self.0.census.lock() = Some(Census::new(informers));
    }
}

impl Collector for Asked {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0.0.queues.encode(&mut encoder)?;
        self.0.0.levels.encode(&mut encoder)?;
        match &*self.0.0.census.lock() {
            Some(census) => census.encode(&mut encoder),
            None => Ok(()),
        }
    }
}

/// Begins a gauge.
fn gauge<'e>(
    encoder: &'e mut DescriptorEncoder<'_>,
    name: &'e str,
    help: &str,
) -> Result<MetricEncoder<'e>, fmt::Error> {
    encoder.encode_descriptor(name, help, None, MetricType::Gauge)
}

/// One value of a gauge.
fn value<const N: usize>(
    encoder: &mut MetricEncoder<'_>,
    labels: [(&str, &str); N],
    value: f64,
) -> fmt::Result {
    ConstGauge::new(value).encode(encoder.encode_family(&labels)?)
}
