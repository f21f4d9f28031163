//! Measures the store's own write-to-watch latency, which is the lower bound for any API server.

use futures::StreamExt;
use kube_store::{EtcdStore, Store, StoreExt, WatchRequest};
use tokio::time::Instant;

use super::programs::{ApiServerBinary, ApiServerProcess};
use crate::Failure;
use crate::store::compare::{OptimizationGoal, Workload};

const KEY: &str = "/bench";
const WRITES: u32 = 500;

pub(super) struct StoreLatencyWorkload;

impl Workload<ApiServerBinary> for StoreLatencyWorkload {
    type Ready = ApiServerProcess;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        vec![("store-alone-delay-us".into(), OptimizationGoal::Minimize)]
    }

    async fn prepare(&self, program: &ApiServerBinary) -> Result<ApiServerProcess, Failure> {
        ApiServerProcess::start(program).await
    }

    async fn sample(&self, server: &mut ApiServerProcess) -> Result<Vec<f64>, Failure> {
        let store = EtcdStore::connect(&server.store).await?;
        let mut watch = store.watch(WatchRequest::key(KEY)).await?;
        let started = Instant::now();
        for _ in 0..WRITES {
            store.put(KEY, vec![b'x'; 1024]).await?;
            while watch.next().await.ok_or("the watch has ended")??.events.is_empty() {}
        }
        Ok(vec![started.elapsed().as_secs_f64() * 1e6 / f64::from(WRITES)])
    }
}
