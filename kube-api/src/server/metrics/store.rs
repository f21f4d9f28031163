//! A store whose calls are counted, under upstream's names for those to etcd.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use async_trait::async_trait;
use bytes::Bytes;
use kube_api_storage::metrics::spread::{MICRO, SECONDS, Spread};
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

/// Counts what goes to another store.
#[derive(Debug)]
pub(crate) struct MeasuredStore {
    inner: Arc<dyn Store>,
    calls: Calls,
}

/// What a call does.
const OPERATIONS: [&str; 5] = ["get", "list", "create", "update", "delete"];

/// Calls by resource: group and plural as keys have them; and how many bytes the store had on disk when it was asked last, which every look at
/// the server's health does.
#[derive(Debug, Default, Clone)]
pub(crate) struct Calls(Arc<RwLock<HashMap<Box<str>, Arc<OfResource>>>>, Arc<AtomicU64>);

/// One for each operation.
type OfResource = [Call; OPERATIONS.len()];

#[derive(Debug)]
struct Call {
    durations: Spread,
    errors: AtomicU64,
}

/// `apps/deployments` of a key that is an object's; everything else is one thing.
fn resource(key: &[u8]) -> &str {
    let rest = key.strip_prefix(b"/registry/").and_then(|rest| std::str::from_utf8(rest).ok());
    let end = |rest: &str| rest.match_indices('/').nth(1).map(|(at, _)| at);
    rest.and_then(|rest| rest.get(..end(rest)?)).unwrap_or("other")
}

impl Calls {
    fn of(&self, resource: &str) -> Arc<OfResource> {
        if let Some(calls) = self.0.read().get(resource) {
            return Arc::clone(calls);
        }
        let new = || {
            OPERATIONS.map(|_| Call { durations: Spread::new(SECONDS, MICRO), errors: AtomicU64::default() })
        };
        Arc::clone(self.0.write().entry(resource.into()).or_insert_with(|| Arc::new(new())))
    }

    /// Forgets the resources that do not stay; `stays` gets a group and a plural.
    pub(super) fn retain(&self, stays: impl Fn(&str, &str) -> bool) {
        self.0.write().retain(|resource, _| match resource.split_once('/') {
            Some((group, plural)) => stays(group, plural),
            None => true,
        });
    }

    async fn count<T>(
        &self,
        key: &[u8],
        operation: usize,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let started = Instant::now();
        let answer = call.await;
        let calls = self.of(resource(key));
        if let Some(call) = calls.get(operation) {
            call.durations.observe(started.elapsed().as_secs_f64());
            call.errors.fetch_add(u64::from(answer.is_err()), Relaxed);
        }
        answer
    }
}

impl MeasuredStore {
    /// The store and what is counted of it.
    pub(crate) fn over(inner: Arc<dyn Store>) -> (Arc<dyn Store>, Calls) {
        let calls = Calls::default();
        (Arc::new(Self { inner, calls: calls.clone() }), calls)
    }
}

/// What a transaction does, by the first thing that it changes.
fn operation(request: &TxnRequest) -> (Bytes, usize) {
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
impl Store for MeasuredStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let key = request.range.start();
        let operation = usize::from(!matches!(request.range, KeyRange::Key(_)));
        self.calls.count(&key, operation, self.inner.range(request)).await
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        let (key, operation) = operation(&request);
        self.calls.count(&key, operation, self.inner.txn(request)).await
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

    async fn defragment(&self) -> Result<()> {
        self.inner.defragment().await
    }

    async fn head(&self) -> Result<Revision> {
        self.inner.head().await
    }

    async fn status(&self) -> Result<StoreStatus> {
        let status = self.inner.status().await;
        status.inspect(|status| self.calls.1.store(status.bytes_on_disk, Relaxed))
    }
}

/// Name, help and value.
type Line = (&'static str, &'static str, fn(&Call) -> u64);

impl Collector for Calls {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let mut all: Vec<(Box<str>, Arc<OfResource>)> =
            self.0.read().iter().map(|(resource, calls)| (resource.clone(), Arc::clone(calls))).collect();
        all.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let made = || {
            let each = |(resource, calls)| {
                OPERATIONS.iter().zip(calls).map(move |(name, call)| (resource, *name, call))
            };
            let all = all.iter().map(|(resource, calls)| (&**resource, &**calls)).flat_map(each);
            all.filter(|(_, _, call): &(&str, &str, &Call)| call.durations.count() > 0)
        };
        let (name, help) = (
            "etcd_request_duration_seconds",
            "Etcd request latency in seconds for each operation and object type",
        );
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (resource, operation, call) in made() {
            let labels = [("operation", operation), ("type", resource)];
            call.durations.encode(family.encode_family(&labels)?)?;
        }
        let lines: [Line; 2] = [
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
            for (resource, operation, call) in made() {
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
    async fn calls_are_counted_by_what_they_are_about() {
        let (store, calls) = MeasuredStore::over(Arc::new(MemoryStore::new()));
        let key = "/registry/apps/deployments/a/b";
        store.create_if_absent(key, "1").await.unwrap();
        store.put(key, "2").await.unwrap();
        store.get(key).await.unwrap();
        store.list("/registry/apps/deployments/").await.unwrap();
        store.delete(key).await.unwrap();
        store.get("elsewhere").await.unwrap();
        store.put("", "").await.unwrap_err();
        let (mut registry, mut text) = (Registry::default(), String::new());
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
