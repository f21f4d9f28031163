//! Benchmarks paginated range reads.

use tokio::time::Instant;

use super::client::{GrpcConnection, RANGE};
use super::compare::{OptimizationGoal, Workload};
use super::machine;
use super::programs::{StoreBinary, StoreCluster};
use super::wire::{self, ProtobufFieldValue, ProtobufMessageBuilder, fields};
use crate::Failure;

const KEYS: usize = 100_000;
const PAGE_SIZE: usize = 500;
/// The size of each value in bytes.
const VALUE_SIZE: usize = 4096;
const PUTS_PER_TXN: usize = 100;

/// Reads 100,000 keys of 4 KiB sequentially in pages of 500, at a fixed revision.
pub(super) struct PagedRangeWorkload;

/// A server loaded with keys, and a connection to it.
pub(super) struct PopulatedStore {
    pub(super) server: StoreCluster,
    connection: GrpcConnection,
}

impl PopulatedStore {
    /// Starts a server and writes `keys` keys of 4 KiB.
    pub(super) async fn start(program: &StoreBinary, keys: usize) -> Result<Self, Failure> {
        let server = StoreCluster::start(program, 1)?;
        let connection =
            GrpcConnection::connect_when_ready(server.addresses().first().ok_or("no member")?).await?;
        for from in (0..keys).step_by(PUTS_PER_TXN) {
            let puts =
                (from..keys.min(from + PUTS_PER_TXN)).fold(ProtobufMessageBuilder::default(), |txn, n| {
                    let put =
                        ProtobufMessageBuilder::default().bytes(1, key(n).as_bytes()).bytes(2, &value(n));
                    txn.message(2, ProtobufMessageBuilder::default().message(2, put))
                });
            connection.call("/etcdserverpb.KV/Txn", puts.framed()).await?;
        }
        Ok(Self { server, connection })
    }

    fn pid(&self) -> Result<u32, Failure> {
        Ok(*self.server.pids().first().ok_or("no member")?)
    }
}

fn key(n: usize) -> String {
    format!("/registry/pods/default/pod-{n:07}")
}

/// Returns an incompressible value that is deterministic for key `n`.
fn value(n: usize) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(n as u64);
    let mut value = vec![0; VALUE_SIZE];
    random.fill(&mut value);
    value
}

impl Workload for PagedRangeWorkload {
    type Ready = PopulatedStore;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        vec![
            ("range-paged".into(), OptimizationGoal::Maximize),
            ("range-paged-cpu-us".into(), OptimizationGoal::Minimize),
            ("range-paged-peak-mib".into(), OptimizationGoal::Minimize),
            ("range-paged-growth-mib".into(), OptimizationGoal::Minimize),
        ]
    }

    async fn prepare(&self, program: &StoreBinary) -> Result<PopulatedStore, Failure> {
        PopulatedStore::start(program, KEYS).await
    }

    /// Measures keys per second, CPU time per key, peak RSS, and RSS growth.
    async fn sample(&self, ready: &mut PopulatedStore) -> Result<Vec<f64>, Failure> {
        let pid = ready.pid()?;
        machine::reset_peak_rss(pid)?;
        let resident = machine::memory(pid, "VmRSS")?;
        let cpu = ready.server.cpu()?;
        let started = Instant::now();
        let mut revision = 0;
        let mut seen = 0;
        while seen < KEYS {
            let request = ProtobufMessageBuilder::default()
                .bytes(1, key(seen).as_bytes())
                .bytes(2, b"/registry/pods/default0");
            let request = request.number(3, PAGE_SIZE as i64).number(4, revision).framed();
            let page = ready.connection.call(RANGE, request).await?;
            revision = wire::revision(&page)?;
            seen = check_page(&page, seen)?;
        }
        let seconds = started.elapsed().as_secs_f64();
        let cpu = ready.server.cpu()? - cpu;
        let peak = machine::memory(pid, "VmHWM")?;
        Ok(vec![KEYS as f64 / seconds, cpu * 1e6 / KEYS as f64, peak, peak - resident])
    }
}

/// Checks that a page continues after `seen` keys, and returns the new total.
fn check_page(page: &[u8], seen: usize) -> Result<usize, Failure> {
    let mut next = seen;
    let mut more = 0;
    let mut count = 0;
    fields(page, |field, content| {
        match (field, content) {
            (2, ProtobufFieldValue::Bytes(kv)) => {
                let found = wire::bytes(kv, 1)?;
                let length = wire::bytes(kv, 5)?.len();
                if found != key(next).as_bytes() || length != VALUE_SIZE {
                    return Err(format!(
                        "{} with {length} bytes, expected {}",
                        found.escape_ascii(),
                        key(next)
                    )
                    .into());
                }
                next += 1;
            }
            (3, ProtobufFieldValue::Number(is_more)) => more = is_more,
            (4, ProtobufFieldValue::Number(number)) => count = number,
            _ => {}
        }
        Ok(())
    })?;
    let is_last = next == KEYS;
    if next != seen + PAGE_SIZE || count != i64::try_from(KEYS - seen)? || (more == 0) != is_last {
        return Err(format!("a page of {} keys of {count}, and more: {more}", next - seen).into());
    }
    Ok(next)
}
