//! Benchmarks listing 10,000 pods.

use http::Method;
use tokio::time::Instant;

use super::client::Http1Connection;
use super::objects::{self, PODS};
use super::programs::{ApiServerBinary, ApiServerProcess};
use crate::Failure;
use crate::store::compare::{OptimizationGoal, Workload};
use crate::store::machine;

pub(super) const COUNT: usize = 10_000;
const LISTS: usize = 4;
const CLIENTS: usize = 16;

pub(super) struct ListWorkload;

impl Workload<ApiServerBinary> for ListWorkload {
    /// The server, and its RSS in MiB before the pods were created.
    type Ready = (ApiServerProcess, f64);

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        let names = ["list-10000-ms", "list-10000-cpu-ms", "list-10000-rss-mib", "resident-per-100-bytes"];
        names.map(|name| (name.to_owned(), OptimizationGoal::Minimize)).into()
    }

    async fn prepare(&self, program: &ApiServerBinary) -> Result<Self::Ready, Failure> {
        let server = ApiServerProcess::start(program).await?;
        objects::create_service_account(&server).await?;
        let before = machine::memory(server.pid(), "VmRSS")?;
        create_pods(&server).await?;
        Ok((server, before))
    }

    async fn sample(&self, (server, before): &mut Self::Ready) -> Result<Vec<f64>, Failure> {
        // The server would close a connection that stays unused while the other server is prepared.
        let mut connection = server.client.connect().await?;
        let grown = machine::memory(server.pid(), "VmRSS")? - *before;
        let mut size = 0.0;
        let started = Instant::now();
        let cpu = server.cpu()?;
        for _ in 0..LISTS {
            let list = connection.call(Method::GET, PODS, "json", "").await?;
            size = list.len() as f64 / f64::from(1 << 20);
            if list.len() < COUNT * 1_000 {
                return Err(format!("a list of {} bytes", list.len()).into());
            }
        }
        let ms_per_list = |seconds: f64| seconds * 1e3 / LISTS as f64;
        let cpu = ms_per_list(server.cpu()? - cpu);
        Ok(vec![
            ms_per_list(started.elapsed().as_secs_f64()),
            cpu,
            machine::memory(server.pid(), "VmHWM")?,
            100.0 * grown / size,
        ])
    }
}

pub(super) async fn create_pods(server: &ApiServerProcess) -> Result<(), Failure> {
    let worker = async |(worker, mut connection): (usize, Http1Connection)| {
        for n in (worker..COUNT).step_by(CLIENTS) {
            connection.call(Method::POST, PODS, "json", objects::pod(&format!("pod-{n}"))).await?;
        }
        Ok::<_, Failure>(())
    };
    let connections = server.client.connect_many(CLIENTS).await?;
    futures::future::try_join_all(connections.into_iter().enumerate().map(worker)).await?;
    Ok(())
}
