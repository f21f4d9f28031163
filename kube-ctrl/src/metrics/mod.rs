//! The controllers' Prometheus metrics, under upstream's names.
//!
//! | metric | labels | description |
//! |---|---|---|
//! | `workqueue_adds_total`, `workqueue_retries_total` | `name` | keys added to a work queue, and how many of them were delayed or requeued |
//! | `workqueue_depth` | `name` | keys waiting in a work queue |
//! | `workqueue_queue_duration_seconds`, `workqueue_work_duration_seconds` | `name` | time that keys spend queued, and being processed |
//! | `workqueue_unfinished_work_seconds`, `workqueue_longest_running_processor_seconds` | `name` | total and longest duration of the reconciles in progress |
//! | `controller_runtime_reconcile_panics_total` | `controller` | reconciles that panicked; the name is controller-runtime's |
//! | `informer_store_resource_version`, `informer_processing_latency_seconds` | `name`, `group`, `version`, `resource` | the revision that a cache has reached, and the time that its handlers take |
//! | `job_controller_job_syncs_total`, `…_job_sync_duration_seconds` | `completion_mode`, `result`, `action` | syncs of Jobs |
//! | `job_controller_jobs_finished_total`, `…_job_pods_finished_total` | `completion_mode`, `result`; of jobs also `reason` | finished Jobs and pods |
//! | `job_controller_job_pods_creation_total` | `reason`, `status` | pods created for Jobs |
//! | `cronjob_controller_job_creation_skew_duration_seconds` | | delay between a CronJob's scheduled time and the creation of its Job |
//! | `ttl_after_finished_controller_job_deletion_duration_seconds` | | delay between the expiry of a Job's TTL and its deletion |
//! | `pod_gc_collector_force_delete_pods_total` | `namespace`, `reason` | force-deleted pods |
//! | `taint_eviction_controller_pod_deletions_total`, `…_pod_deletion_duration_seconds` | | evicted pods, and the delay of each eviction |
//! | `node_collector_update_node_health_duration_seconds` | | node health checks |
//! | `endpoint_slice_controller_changes`, `endpoint_slice_mirroring_controller_changes` | `operation` | EndpointSlice writes |
//! | `endpoint_slice_controller_syncs` | `result` | syncs of Services |
//! | `endpoint_slice_mirroring_controller_endpoints_sync_duration` | | syncs of Endpoints |
//! | `garbagecollector_controller_resources_sync_error_total` | | how often API discovery failed |
//! | `root_ca_cert_publisher_sync_total`, `…_sync_duration_seconds` | `code` | syncs of namespaces |
//! | `resourceclaim_controller_creates_total` | `status`, `admin_access` | ResourceClaims created for pods |
//! | `ephemeral_volume_controller_create_total`, `…_create_failures_total` | | PVCs created for pods |
//! | `horizontal_pod_autoscaler_controller_desired_replicas` | `namespace`, `hpa_name` | desired replicas |
//! | `horizontal_pod_autoscaler_controller_reconciliations_total`, `…_reconciliation_duration_seconds` | `action`, `error` | HPA reconciles |
//! | `horizontal_pod_autoscaler_controller_metric_computation_total`, `…_duration_seconds` | `action`, `error`, `metric_type` | metric computations |
//! | `statefulset_controller_statefulset_max_unavailable`, `…_unavailable_replicas` | `statefulset_namespace`, `statefulset_name`, `pod_management_policy` | how many pods may be unavailable, and how many are |
//! | `node_ipam_controller_cidrset_cidrs_allocations_total`, `…_releases_total` | `clusterCIDR` | pod CIDRs allocated and released |
//! | `node_ipam_controller_cirdset_max_cidrs`, `…_cidrset_usage_cidrs` | `clusterCIDR` | pod CIDRs in the pool, and the fraction allocated |
//! | `node_ipam_controller_cidrset_allocation_tries_per_request` | `clusterCIDR` | CIDRs tried that were already allocated |
//! | `attachdetach_controller_total_volumes` | `plugin_name`, `state` | desired and actual volume attachments |
//! | `attach_detach_controller_attachdetach_controller_forced_detaches` | `reason` | volumes force-detached from nodes that may still use them |
//! | `storage_count_attachable_volumes_in_use` | `node`, `volume_plugin` | volumes in use by scheduled pods |
//! | `running_managed_controllers` | `manager`, `name` | running controllers |
//! | `node_collector_zone_size`, `…_zone_health`, `…_unhealthy_nodes_in_zone` | `zone` | node count and health per zone |
//! | `pv_collector_bound_pv_count`, `…_unbound_pv_count` | `storage_class` | bound and unbound PVs |
//! | `pv_collector_bound_pvc_count`, `…_unbound_pvc_count` | `namespace`, `storage_class`, `volume_attributes_class` | bound and unbound PVCs |
//! | `horizontal_pod_autoscaler_controller_num_horizontal_pod_autoscalers` | | number of HPAs |

mod gauges;
mod informers;
mod object_counts;
mod queues;
mod samples;

#[cfg(test)]
mod tests;

pub(crate) use gauges::GaugeSource;
use gauges::GaugeSources;
pub(crate) use informers::{InformerMetrics, InformerMetricsSource};
pub(crate) use object_counts::ObjectCountGauges;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use queues::WorkQueueMetricFamilies;
pub(crate) use queues::{InFlightDurations, WorkQueueMetrics};
use samples::ControllerMetrics;
pub use samples::MetricSample;
use std::fmt;
use std::sync::{Arc, Weak};

/// The Prometheus metrics of a [`ControllerManager`](crate::ControllerManager). Clones share the values;
/// [`register`](Metrics::register) exposes them.
#[derive(Clone, Debug, Default)]
pub struct Metrics(Arc<ControllerMetricsState>);

#[derive(Debug, Default)]
struct ControllerMetricsState {
    queues: WorkQueueMetricFamilies,
    samples: ControllerMetrics,
    running: Family<[(&'static str, &'static str); 2], Gauge>,
    object_counts: Mutex<Option<ObjectCountGauges>>,
    informers: Mutex<InformerMetrics>,
    gauge_sources: GaugeSources,
}

/// The Prometheus collector for metrics that are computed at scrape time.
#[derive(Debug)]
struct ScrapeCollector(Metrics);

impl Metrics {
    /// Registers all controller metrics with a registry. Counters get the suffix `_total` when they are encoded.
    pub fn register(&self, registry: &mut Registry) {
        self.0.queues.register(registry);
        self.0.samples.register(registry);
        let help = "Indicates where instances of a controller are currently running";
        registry.register("running_managed_controllers", help, self.0.running.clone());
        registry.register_collector(Box::new(ScrapeCollector(self.clone())));
    }

    /// Returns the metrics for a work queue. Queues with the same name share their metrics, as upstream's do.
    pub(crate) fn queue_metrics(&self, name: &'static str) -> WorkQueueMetrics {
        self.0.queues.add(name)
    }

    /// Registers a work queue, whose in-progress work is measured at scrape time.
    pub(crate) fn register_queue(&self, name: &'static str, in_flight: InFlightDurations) {
        self.0.queues.register_queue(name, in_flight);
    }

    /// Records a metric sample reported by a controller.
    pub(crate) fn record(&self, sample: MetricSample) {
        self.0.samples.record(sample);
    }

    /// Marks a controller as running in `running_managed_controllers`.
    pub(crate) fn set_running(&self, controller: &'static str) {
        let labels = [("manager", "kube-controller-manager"), ("name", controller)];
        self.0.running.get_or_create(&labels).set(1);
    }

    /// Registers a source of gauges, which is queried at scrape time.
    pub(crate) fn register_gauge_source(&self, source: Weak<dyn GaugeSource>) {
        self.0.gauge_sources.add(source);
    }

    /// Enables the object count gauges and the informer metrics.
    pub(crate) fn register_informers(&self, counts: ObjectCountGauges, informers: InformerMetrics) {
        *self.0.object_counts.lock() = Some(counts);
        *self.0.informers.lock() = informers;
    }
}

impl Collector for ScrapeCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Metrics(state) = &self.0;
        state.queues.encode(&mut encoder)?;
        state.gauge_sources.encode(&mut encoder)?;
        state.informers.lock().encode(&mut encoder)?;
        match &*state.object_counts.lock() {
            Some(counts) => counts.encode(&mut encoder),
            None => Ok(()),
        }
    }
}

/// Encodes a gauge's descriptor, and returns the encoder for its values.
fn gauge_encoder<'e>(
    encoder: &'e mut DescriptorEncoder<'_>,
    name: &'e str,
    help: &str,
) -> Result<MetricEncoder<'e>, fmt::Error> {
    encoder.encode_descriptor(name, help, None, MetricType::Gauge)
}

/// Encodes one labelled value of a gauge.
fn encode_value<const N: usize>(
    encoder: &mut MetricEncoder<'_>,
    labels: [(&str, &str); N],
    value: f64,
) -> fmt::Result {
    ConstGauge::new(value).encode(encoder.encode_family(&labels)?)
}
