//! Store request metrics, under the names of upstream's etcd metrics.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use async_trait::async_trait;
use bytes::Bytes;
use kube_api_storage::metrics::histogram::{AtomicHistogram, MICROSECOND_SCALE, REQUEST_DURATION_BUCKETS};
use kube_shared_telemetry::trace::Span;
use kube_store::{
    KeyRange, LeaseRequest, LeaseResponse, Op, RangeRequest, RangeResponse, Result, Revision, Store,
    StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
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

/// The values of the `operation` label.
const OPERATIONS: [&str; 5] = ["get", "list", "create", "update", "delete"];

/// Store request metrics by `group/plural` key prefix, and the store's size on disk as of the last status
/// call. Every scrape makes such a call.
#[derive(Debug, Default, Clone)]
pub(crate) struct StoreMetrics(Arc<RwLock<HashMap<Box<str>, Arc<PerResourceStoreMetrics>>>>, Arc<AtomicU64>);

/// The metrics of one resource, indexed by operation.
type PerResourceStoreMetrics = [StoreOperationMetrics; OPERATIONS.len()];

#[derive(Debug)]
struct StoreOperationMetrics {
    durations: AtomicHistogram,
    errors: AtomicU64,
}

/// Returns the resource of an object key, such as `apps/deployments`, or `other` for any other key.
fn resource_of_key(key: &[u8]) -> &str {
    let rest = key.strip_prefix(b"/registry/").and_then(|rest| std::str::from_utf8(rest).ok());
    let end = |rest: &str| rest.match_indices('/').nth(1).map(|(at, _)| at);
    rest.and_then(|rest| rest.get(..end(rest)?)).unwrap_or("other")
}

/// Starts the span of a store request, for the operations that have one upstream.
fn store_span(key: &[u8], operation: usize) -> Span {
    let span = match OPERATIONS.get(operation).copied() {
        Some("list") => Span::child("List(recursive=true) etcd3"),
        Some("create") => Span::child("Create etcd3"),
        Some("update") => Span::child("GuaranteedUpdate etcd3"),
        _ => return Span::current(),
    };
    if !span.is_recording() {
        return span;
    }
    let (group, resource) = resource_of_key(key).split_once('/').unwrap_or_default();
    let group = if group == "core" { "" } else { group };
    span.with("key", String::from_utf8_lossy(key)).with("group", group).with("resource", resource)
}

impl StoreMetrics {
    fn for_resource(&self, resource: &str) -> Arc<PerResourceStoreMetrics> {
        if let Some(calls) = self.0.read().get(resource) {
            return Arc::clone(calls);
        }
        let new = || {
            OPERATIONS.map(|_| StoreOperationMetrics {
                durations: AtomicHistogram::new(REQUEST_DURATION_BUCKETS, MICROSECOND_SCALE),
                errors: AtomicU64::default(),
            })
        };
        Arc::clone(self.0.write().entry(resource.into()).or_insert_with(|| Arc::new(new())))
    }

    pub(super) fn resource_count(&self) -> usize {
        self.0.read().len()
    }

    /// Drops the series of resources for which `should_keep(group, plural)` returns `false`.
    pub(super) fn retain(&self, should_keep: impl Fn(&str, &str) -> bool) {
        self.0.write().retain(|resource, _| match resource.split_once('/') {
            Some((group, plural)) => should_keep(group, plural),
            None => true,
        });
    }

    async fn measure<T>(
        &self,
        key: &[u8],
        operation: usize,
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
    operation: usize,
    started: Instant,
    has_failed: bool,
}

impl Drop for StoreCallMeter<'_> {
    fn drop(&mut self) {
        let elapsed = self.started.elapsed();
        Layer::Store.record(elapsed);

        let calls = self.metrics.for_resource(resource_of_key(self.key));
        if let Some(call) = calls.get(self.operation) {
            call.durations.observe(elapsed.as_secs_f64());
            call.errors.fetch_add(u64::from(self.has_failed), Relaxed);
        }
    }
}

impl InstrumentedStore {
    /// Wraps a store, and returns the wrapper with its metrics.
    pub(crate) fn wrap(inner: Arc<dyn Store>) -> (Arc<dyn Store>, StoreMetrics) {
        let calls = StoreMetrics::default();
        (Arc::new(Self { inner, metrics: calls.clone() }), calls)
    }
}

/// Classifies a transaction by its first write. Returns the key and the index into `OPERATIONS`.
fn classify_txn(request: &TxnRequest) -> (Bytes, usize) {
    let is_new = || {
        let absent = |compare: &kube_store::Compare| {
            matches!(
                compare.target,
                kube_store::CompareTarget::ModRevision(0) | kube_store::CompareTarget::CreateRevision(0)
            )
        };
        request.compares.iter().any(absent)
    };
    for op in &request.success {
        match op {
            Op::Put(put) => return (put.key.clone(), if is_new() { 2 } else { 3 }),
            Op::Delete(delete) => return (delete.range.start(), 4),
            Op::Range(_) | Op::Txn(_) => {}
        }
    }
    (Bytes::new(), 0)
}

#[async_trait]
impl Store for InstrumentedStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let key = request.range.start();
        let operation = usize::from(!matches!(request.range, KeyRange::Key(_)));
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
        let status = self.inner.status().await;
        status.inspect(|status| self.metrics.1.store(status.bytes_on_disk, Relaxed))
    }
}

/// A counter definition: name, help text and value getter.
type CounterDef = (&'static str, &'static str, fn(&StoreOperationMetrics) -> u64);

impl Collector for StoreMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let mut all: Vec<(Box<str>, Arc<PerResourceStoreMetrics>)> =
            self.0.read().iter().map(|(resource, calls)| (resource.clone(), Arc::clone(calls))).collect();
        all.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let observed = || {
            let each = |(resource, calls)| {
                OPERATIONS.iter().zip(calls).map(move |(name, call)| (resource, *name, call))
            };
            let all = all.iter().map(|(resource, calls)| (&**resource, &**calls)).flat_map(each);
            all.filter(|(_, _, call): &(&str, &str, &StoreOperationMetrics)| call.durations.count() > 0)
        };
        let name = "etcd_request_duration_seconds";
        let help = "Etcd request latency in seconds for each operation and object type";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (resource, operation, call) in observed() {
            let labels = [("operation", operation), ("type", resource)];
            call.durations.encode(family.encode_family(&labels)?)?;
        }
        let lines: [CounterDef; 2] = [
            ("etcd_requests", "Etcd request counts for each operation and object type", |call| {
                call.durations.count()
            }),
            (
                "etcd_request_errors",
                "Etcd failed request counts for each operation and object type",
                |call| call.errors.load(Relaxed),
            ),
        ];
        for (name, help, read) in lines {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (resource, operation, call) in observed() {
                let labels = [("operation", operation), ("type", resource)];
                ConstCounter::new(read(call)).encode(family.encode_family(&labels)?)?;
            }
        }
        let help = "Size of the storage database file physically allocated in bytes";
        let name = "apiserver_storage_size_bytes";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        let size = i64::try_from(self.1.load(Relaxed)).unwrap_or(i64::MAX);
        ConstGauge::new(size).encode(family.encode_family(&[("storage_cluster_id", "etcd-0")])?)
    }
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
        for operation in OPERATIONS {
            let line =
                format!("etcd_requests_total{{operation=\"{operation}\",type=\"apps/deployments\"}} 1");
            assert!(text.contains(&line), "{line}\n{text}");
        }
        assert!(text.contains("etcd_request_errors_total{operation=\"update\",type=\"other\"} 1"), "{text}");
        assert!(text.contains("etcd_requests_total{operation=\"get\",type=\"other\"} 1"), "{text}");
    }
}
