//! Benchmarks API server startup on an empty store.

use std::time::Duration;

use super::programs::{ApiServerBinary, ApiServerProcess};
use crate::Failure;
use crate::store::compare::{OptimizationGoal, Workload};
use crate::store::machine;

/// The time allowed for post-start work to finish before idle memory is read.
const SETTLE_TIME: Duration = Duration::from_secs(2);

pub(super) struct StartupWorkload;

impl Workload<ApiServerBinary> for StartupWorkload {
    type Ready = ApiServerBinary;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        ["start-ms", "idle-rss-mib"].map(|name| (name.to_owned(), OptimizationGoal::Minimize)).into()
    }

    async fn prepare(&self, program: &ApiServerBinary) -> Result<ApiServerBinary, Failure> {
        Ok(program.clone())
    }

    async fn sample(&self, program: &mut ApiServerBinary) -> Result<Vec<f64>, Failure> {
        let server = ApiServerProcess::start(program).await?;
        tokio::time::sleep(SETTLE_TIME).await;
        Ok(vec![server.start.as_secs_f64() * 1e3, machine::memory(server.pid(), "VmRSS")?])
    }
}
