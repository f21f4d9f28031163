//! An engine wrapper that records disk metrics.

use std::io;
use std::sync::Arc;

use kube_shared_telemetry::prometheus::Histogram;
use tokio::time::Instant;

use super::{Batch, DiskRoom, Engine, LoadCallback, ScanCallback};
use crate::metric_types::Counter;

/// The disk metrics of an engine, for `/metrics`.
///
/// Requires the `server` feature.
#[derive(Debug)]
pub struct DiskMetrics {
    /// The duration of each commit, including its sync.
    pub(crate) commits: Histogram,
    /// The total bytes of keys and values committed.
    pub(crate) written: Counter,
}

/// An engine wrapper that records [`DiskMetrics`].
///
/// Requires the `server` feature.
#[derive(Debug)]
pub struct InstrumentedEngine<E> {
    engine: E,
    metrics: Arc<DiskMetrics>,
}

impl<E: Engine> InstrumentedEngine<E> {
    /// Wraps `engine` to record its metrics.
    pub fn new(engine: E) -> Self {
        let metrics = DiskMetrics { commits: Histogram::exponential(0.001, 14), written: Counter::default() };
        Self { engine, metrics: Arc::new(metrics) }
    }

    /// A live handle to the metrics.
    pub fn metrics(&self) -> Arc<DiskMetrics> {
        self.metrics.clone()
    }
}

impl<E: Engine> Engine for InstrumentedEngine<E> {
    fn scan(&self, prefix: &[u8], visit: &mut ScanCallback<'_>) -> io::Result<()> {
        self.engine.scan(prefix, visit)
    }

    // Forward `load` too, or the inner engine would never release the values that it cached on open.
    fn load(&self, prefix: &[u8], visit: &mut LoadCallback<'_>) -> io::Result<()> {
        self.engine.load(prefix, visit)
    }

    fn commit(&mut self, batch: &Batch) -> io::Result<()> {
        let start = Instant::now();
        self.engine.commit(batch)?;
        self.metrics.commits.observe_duration(start.elapsed());
        self.metrics.written.add(batch.buffer.len() as u64);
        Ok(())
    }

    fn can_retry_commit(&self) -> bool {
        self.engine.can_retry_commit()
    }

    fn defragment(&mut self) -> io::Result<bool> {
        self.engine.defragment()
    }

    fn reserve(&mut self, bytes: u64) {
        self.engine.reserve(bytes);
    }

    fn room(&self) -> DiskRoom {
        self.engine.room()
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn verifies(&self) -> bool {
        self.engine.verifies()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::engine::MemoryEngine;

    /// An engine that yields the name of the called method as its only key.
    #[derive(Debug)]
    struct MethodNameEngine;

    impl Engine for MethodNameEngine {
        fn scan(&self, _: &[u8], visit: &mut ScanCallback<'_>) -> io::Result<()> {
            visit(b"scan", b"")
        }

        fn load(&self, _: &[u8], visit: &mut LoadCallback<'_>) -> io::Result<()> {
            visit(b"load", Bytes::new())
        }

        fn commit(&mut self, _: &Batch) -> io::Result<()> {
            Ok(())
        }

        fn defragment(&mut self) -> io::Result<bool> {
            Ok(true)
        }

        fn disk_bytes(&self) -> u64 {
            7
        }

        fn verifies(&self) -> bool {
            true
        }
    }

    #[test]
    fn measured_engine_forwards_all_methods() {
        let mut engine = InstrumentedEngine::new(MethodNameEngine);
        let expect = |key: &[u8], method: &str| {
            if key == method.as_bytes() { Ok(()) } else { Err(io::ErrorKind::Other.into()) }
        };
        engine.scan(b"", &mut |key, _| expect(key, "scan")).unwrap();
        engine.load(b"", &mut |key, _| expect(key, "load")).unwrap();
        assert!(engine.verifies() && engine.disk_bytes() == 7 && engine.defragment().unwrap());
    }

    #[test]
    fn measured_engine_records_and_forwards_commits() {
        let inner = MemoryEngine::default();
        let mut engine = InstrumentedEngine::new(inner);
        let metrics = engine.metrics();
        let mut batch = Batch::default();
        batch.put(b"key", |value| value.extend_from_slice(b"value"));
        engine.commit(&batch).unwrap();
        let mut seen = Vec::new();
        let visit = &mut |key: &[u8], _: &[u8]| {
            seen.push(key.to_vec());
            Ok(())
        };
        engine.scan(b"k", visit).unwrap();
        assert_eq!(seen, [b"key".to_vec()]);
        assert_eq!(metrics.commits.buckets().last().map(|(_, count)| count), Some(1));
        assert_eq!(metrics.written.get(), 8);
    }
}
