//! Store request metrics, under the names of upstream's etcd metrics.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use async_trait::async_trait;
use bytes::Bytes;
use kube_api_storage::metrics::histogram::{AtomicHistogram, MICROSECOND_SCALE, REQUEST_DURATION_BUCKETS};
use kube_shared_telemetry::trace::Span;
use kube_store::{
    CompareTarget, KeyRange, LeaseRequest, LeaseResponse, Op, RangeRequest, RangeResponse, Result, Revision,
    Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
};
use parking_lot::RwLock;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::time::Instant;

use crate::policy::audit::Layer;

/// A store wrapper that records request metrics.
#[derive(Debug)]
pub(crate) struct InstrumentedStore {
    inner: Arc<dyn Store>,
    metrics: StoreMetrics,
}

impl InstrumentedStore {
    /// Wraps a store, and returns the wrapper with its metrics.
    pub(crate) fn wrap(inner: Arc<dyn Store>) -> (Arc<dyn Store>, StoreMetrics) {
        let metrics = StoreMetrics::default();
        (Arc::new(Self { inner, metrics: metrics.clone() }), metrics)
    }
}

#[async_trait]
impl Store for InstrumentedStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let key = request.range.start();
        let operation =
            if matches!(request.range, KeyRange::Key(_)) { Operation::Get } else { Operation::List };
        self.metrics.measure(&key, operation, self.inner.range(request)).await
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        let (key, operation) = classify_txn(&request);
        self.metrics.measure(&key, operation, self.inner.txn(request)).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream> {
        self.inner.watch(request).await
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.inner.compact(revision).await
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        self.inner.lease(request).await
    }

    fn maintenance(&self) -> Option<&dyn kube_store::Maintenance> {
        self.inner.maintenance()
    }

    async fn head(&self) -> Result<Revision> {
        self.inner.head().await
    }

    async fn status(&self) -> Result<StoreStatus> {
        let status = self.inner.status().await?;
        self.metrics.bytes_on_disk.store(status.bytes_on_disk, Relaxed);
        Ok(status)
    }
}

/// The kind of a store request, as the `operation` label has it.
#[derive(Debug, Clone, Copy)]
enum Operation {
    Get,
    List,
    Create,
    Update,
    Delete,
}

impl Operation {
    const ALL: [Self; 5] = [Self::Get, Self::List, Self::Create, Self::Update, Self::Delete];

    fn label(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

/// The metrics of a store.
#[derive(Debug, Default, Clone)]
pub(crate) struct StoreMetrics {
    /// The request metrics by `group/plural` key prefix.
    resources: Arc<RwLock<HashMap<Box<str>, Arc<ResourceMetrics>>>>,
    /// The store's size as of the last status call. Every scrape makes such a call.
    bytes_on_disk: Arc<AtomicU64>,
}

/// The request metrics of one resource.
#[derive(Debug, Default)]
struct ResourceMetrics([OperationMetrics; Operation::ALL.len()]);

impl ResourceMetrics {
    fn of(&self, operation: Operation) -> &OperationMetrics {
        &self.0[operation as usize]
    }
}

#[derive(Debug)]
struct OperationMetrics {
    durations: AtomicHistogram,
    errors: AtomicU64,
}

impl Default for OperationMetrics {
    fn default() -> Self {
        Self {
            durations: AtomicHistogram::new(REQUEST_DURATION_BUCKETS, MICROSECOND_SCALE),
            errors: AtomicU64::default(),
        }
    }
}

impl StoreMetrics {
    pub(super) fn resource_count(&self) -> usize {
        self.resources.read().len()
    }

    /// Drops the series of resources for which `should_keep(group, plural)` returns `false`.
    pub(super) fn retain(&self, should_keep: impl Fn(&str, &str) -> bool) {
        self.resources.write().retain(|resource, _| match resource.split_once('/') {
            Some((group, plural)) => should_keep(group, plural),
            None => true,
        });
    }

    /// Returns the metrics of a resource. Only its first request takes the write lock.
    fn for_resource(&self, resource: &str) -> Arc<ResourceMetrics> {
        if let Some(metrics) = self.resources.read().get(resource) {
            return Arc::clone(metrics);
        }
        Arc::clone(self.resources.write().entry(resource.into()).or_default())
    }

    /// Awaits a store request for `key`, and records its duration, its result and its span.
    async fn measure<T>(
        &self,
        key: &[u8],
        operation: Operation,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut meter =
            StoreCallMeter { metrics: self, key, operation, started: Instant::now(), has_failed: true };
        let result = store_span(key, operation).instrument(call).await;
        meter.has_failed = result.is_err();
        result
    }
}

/// Records a call when it is dropped, so that one whose request was abandoned counts too, as failed.
struct StoreCallMeter<'m> {
    metrics: &'m StoreMetrics,
    key: &'m [u8],
    operation: Operation,
    started: Instant,
    has_failed: bool,
}

impl Drop for StoreCallMeter<'_> {
    fn drop(&mut self) {
        let elapsed = self.started.elapsed();
        Layer::Store.record(elapsed);

        let resource = self.metrics.for_resource(resource_of_key(self.key));
        let metrics = resource.of(self.operation);
        metrics.durations.observe(elapsed.as_secs_f64());
        if self.has_failed {
            metrics.errors.fetch_add(1, Relaxed);
        }
    }
}

impl Collector for StoreMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // Encoding works on a sorted copy, so that it does not hold the lock that requests need.
        let resources: BTreeMap<Box<str>, Arc<ResourceMetrics>> =
            self.resources.read().iter().map(|(name, metrics)| (name.clone(), Arc::clone(metrics))).collect();

        // A series appears with its first request.
        let mut series = Vec::new();
        for (name, resource) in &resources {
            for operation in Operation::ALL {
                let metrics = resource.of(operation);
                if metrics.durations.count() > 0 {
                    let labels = [("operation", operation.label()), ("type", &**name)];
                    series.push((labels, metrics));
                }
            }
        }

        let name = "etcd_request_duration_seconds";
        let help = "Etcd request latency in seconds for each operation and object type";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (labels, metrics) in &series {
            metrics.durations.encode(family.encode_family(labels)?)?;
        }

        let name = "etcd_requests";
        let help = "Etcd request counts for each operation and object type";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (labels, metrics) in &series {
            ConstCounter::new(metrics.durations.count()).encode(family.encode_family(labels)?)?;
        }

        let name = "etcd_request_errors";
        let help = "Etcd failed request counts for each operation and object type";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (labels, metrics) in &series {
            ConstCounter::new(metrics.errors.load(Relaxed)).encode(family.encode_family(labels)?)?;
        }

        let name = "apiserver_storage_size_bytes";
        let help = "Size of the storage database file physically allocated in bytes";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        let size = i64::try_from(self.bytes_on_disk.load(Relaxed)).unwrap_or(i64::MAX);
        ConstGauge::new(size).encode(family.encode_family(&[("storage_cluster_id", "etcd-0")])?)
    }
}

/// Returns the key and the operation of a transaction's first write. One without a write counts as a `get`.
fn classify_txn(request: &TxnRequest) -> (Bytes, Operation) {
    for op in &request.success {
        match op {
            Op::Put(put) if requires_absent_key(request) => return (put.key.clone(), Operation::Create),
            Op::Put(put) => return (put.key.clone(), Operation::Update),
            Op::Delete(delete) => return (delete.range.start(), Operation::Delete),
            Op::Range(_) | Op::Txn(_) => {}
        }
    }
    (Bytes::new(), Operation::Get)
}

fn requires_absent_key(request: &TxnRequest) -> bool {
    request.compares.iter().any(|compare| {
        matches!(compare.target, CompareTarget::ModRevision(0) | CompareTarget::CreateRevision(0))
    })
}

/// Returns the resource of an object key, such as `apps/deployments`, or `other` for any other key.
fn resource_of_key(key: &[u8]) -> &str {
    if let Some(path) = key.strip_prefix(b"/registry/")
        && let Ok(path) = std::str::from_utf8(path)
        && let Some((second_slash, _)) = path.match_indices('/').nth(1)
    {
        return &path[..second_slash];
    }
    "other"
}

/// Starts the span of a store request, for the operations that have one upstream.
fn store_span(key: &[u8], operation: Operation) -> Span {
    let span = match operation {
        Operation::List => Span::child("List(recursive=true) etcd3"),
        Operation::Create => Span::child("Create etcd3"),
        Operation::Update => Span::child("GuaranteedUpdate etcd3"),
        Operation::Get | Operation::Delete => return Span::current(),
    };
    if !span.is_recording() {
        return span;
    }

    let (group, resource) = resource_of_key(key).split_once('/').unwrap_or_default();
    let group = if group == "core" { "" } else { group };
    span.with("key", String::from_utf8_lossy(key)).with("group", group).with("resource", resource)
}

#[cfg(test)]
mod tests {
    use kube_store::{MemoryStore, StoreExt};
    use prometheus_client::encoding::text::encode;
    use prometheus_client::registry::Registry;

    use super::*;

    #[tokio::test]
    async fn store_metrics_are_labeled_by_operation_and_resource() {
        let (store, calls) = InstrumentedStore::wrap(Arc::new(MemoryStore::new()));
        let key = "/registry/apps/deployments/a/b";
        store.create_if_absent(key, "1").await.unwrap();
        store.put(key, "2").await.unwrap();
        store.get(key).await.unwrap();
        store.list("/registry/apps/deployments/").await.unwrap();
        store.delete(key).await.unwrap();
        store.get("elsewhere").await.unwrap();
        store.put("", "").await.unwrap_err();
        let mut registry = Registry::default();
        let mut text = String::new();
        registry.register_collector(Box::new(calls));
        encode(&mut text, &registry).unwrap();
        for operation in Operation::ALL.map(Operation::label) {
            let line =
                format!("etcd_requests_total{{operation=\"{operation}\",type=\"apps/deployments\"}} 1");
            assert!(text.contains(&line), "{line}\n{text}");
        }
        assert!(text.contains("etcd_request_errors_total{operation=\"update\",type=\"other\"} 1"), "{text}");
        assert!(text.contains("etcd_requests_total{operation=\"get\",type=\"other\"} 1"), "{text}");
    }
}
