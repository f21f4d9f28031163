//! Benchmarks the time from process start to the first response.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::client::GrpcConnection;
use super::compare::{OptimizationGoal, Workload};
use super::machine;
use super::programs::{StoreBinary, StoreCluster};
use super::range::PopulatedStore;
use crate::Failure;

/// How long a server idles before its memory is read.
const IDLE_TIME: Duration = Duration::from_secs(1);
/// The number of 4 KiB values in 1 GiB.
const KEYS_PER_GIB: usize = 1 << 18;

/// Measures an empty server's time to first response, and its idle memory.
pub(super) struct EmptyStoreStartupWorkload;

impl Workload for EmptyStoreStartupWorkload {
    type Ready = StoreBinary;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        vec![
            ("start-empty-ms".into(), OptimizationGoal::Minimize),
            ("idle-rss-mib".into(), OptimizationGoal::Minimize),
        ]
    }

    async fn prepare(&self, program: &StoreBinary) -> Result<StoreBinary, Failure> {
        Ok(program.clone())
    }

    async fn sample(&self, program: &mut StoreBinary) -> Result<Vec<f64>, Failure> {
        let started = Instant::now();
        let server = StoreCluster::start(program, 1)?;
        let startup_ms = time_to_first_response(&server, started).await?;
        sleep(IDLE_TIME).await;
        Ok(vec![startup_ms, resident(&server)?])
    }
}

/// Measures the restart of a server that holds 1 GiB of values.
pub(super) struct RestartWorkload;

impl Workload for RestartWorkload {
    type Ready = PopulatedStore;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        vec![
            ("start-1g-ms".into(), OptimizationGoal::Minimize),
            ("rss-1g-mib".into(), OptimizationGoal::Minimize),
        ]
    }

    fn pairs(&self, requested: usize) -> usize {
        requested.min(4)
    }

    async fn prepare(&self, program: &StoreBinary) -> Result<PopulatedStore, Failure> {
        let mut populated = PopulatedStore::start(program, KEYS_PER_GIB).await?;
        populated.server.stop().await?;
        Ok(populated)
    }

    async fn sample(&self, populated: &mut PopulatedStore) -> Result<Vec<f64>, Failure> {
        let started = Instant::now();
        populated.server.restart()?;
        let startup_ms = time_to_first_response(&populated.server, started).await?;
        let resident = resident(&populated.server)?;
        // Stops this server so that it does not compete for CPU with the other server under test.
        populated.server.stop().await?;
        Ok(vec![startup_ms, resident])
    }
}

/// Waits for the first response and returns the milliseconds since `started`.
async fn time_to_first_response(server: &StoreCluster, started: Instant) -> Result<f64, Failure> {
    GrpcConnection::connect_when_ready(server.addresses().first().ok_or("no member")?).await?;
    Ok(started.elapsed().as_secs_f64() * 1e3)
}

fn resident(server: &StoreCluster) -> Result<f64, Failure> {
    machine::memory(*server.pids().first().ok_or("no member")?, "VmRSS")
}
