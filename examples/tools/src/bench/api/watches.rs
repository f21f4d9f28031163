//! Benchmarks watch fan-out from one writer to many watchers.

use bytes::Bytes;
use http::Method;
use http_body_util::BodyExt;
use tokio::sync::watch;
use tokio::time::Instant;

use super::client::Http1Connection;
use super::programs::{ApiServerBinary, ApiServerProcess};
use crate::Failure;
use crate::store::compare::{OptimizationGoal, Workload};

/// The number of watchers per source address.
const WATCHERS_PER_ADDRESS: usize = 1_000;
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

pub(super) struct WatchWorkload {
    pub(super) watchers: usize,
    pub(super) writes: usize,
    /// How many writes the watchers may lag behind before the writer waits for them.
    pub(super) max_lag: usize,
}

pub(super) struct WatchFixture {
    server: ApiServerProcess,
    writer: Http1Connection,
    /// The total number of events received by all watchers.
    seen: watch::Receiver<usize>,
    written: usize,
}

impl Workload<ApiServerBinary> for WatchWorkload {
    type Ready = WatchFixture;

    fn measurements(&self) -> Vec<(String, OptimizationGoal)> {
        let name = format!("watch-{}-lead-{}", self.watchers, self.max_lag);
        let delay = (format!("{name}-delay-us"), OptimizationGoal::Minimize);
        vec![
            (format!("{name}-events"), OptimizationGoal::Maximize),
            (format!("{name}-cpu-us"), OptimizationGoal::Minimize),
            delay,
        ]
    }

    async fn prepare(&self, program: &ApiServerBinary) -> Result<WatchFixture, Failure> {
        let server = ApiServerProcess::start(program).await?;
        let (count, mut seen) = watch::channel(0);
        for watcher in 0..self.watchers {
            let last_octet = u8::try_from(1 + watcher / WATCHERS_PER_ADDRESS)?;
            let mut connection = server.client.connect_from(last_octet).await?;
            let target =
                format!("{CONFIG_MAPS}?watch=1&resourceVersion=0&labelSelector=bench&timeoutSeconds=3600");
            let response = connection.send(Method::GET, &target, "json", Bytes::new()).await?;
            let count = count.clone();
            tokio::spawn(async move {
                let _connection = connection;
                let mut body = response.into_body();
                while let Some(Ok(frame)) = body.frame().await {
                    let data = frame.into_data().unwrap_or_default();
                    let events = memchr::memchr_iter(b'\n', &data).count();
                    count.send_modify(|count| *count += events);
                }
            });
        }
        let mut writer = server.client.connect().await?;
        writer.call(Method::POST, CONFIG_MAPS, "json", config_map()).await?;
        seen.wait_for(|seen| *seen == self.watchers).await?;
        Ok(WatchFixture { server, writer, seen, written: 1 })
    }

    async fn sample(&self, ready: &mut WatchFixture) -> Result<Vec<f64>, Failure> {
        let started = Instant::now();
        let cpu = ready.server.cpu()?;
        for left in (0..self.writes).rev() {
            ready.written += 1;
            let patch = format!(r#"{{"data":{{"n":"{}"}}}}"#, ready.written);
            ready
                .writer
                .call(Method::PATCH, &format!("{CONFIG_MAPS}/map"), "merge-patch+json", patch)
                .await?;
            let expected =
                ready.written.saturating_sub(if left == 0 { 0 } else { self.max_lag }) * self.watchers;
            ready.seen.wait_for(|seen| *seen >= expected).await?;
        }
        let seconds = started.elapsed().as_secs_f64();
        let cpu = ready.server.cpu()? - cpu;
        let events = (self.writes * self.watchers) as f64;
        Ok(vec![events / seconds, cpu * 1e6 / events, seconds * 1e6 / self.writes as f64])
    }
}

fn config_map() -> String {
    let metadata = r#"{"name":"map","labels":{"bench":"yes"}}"#;
    let text = "x".repeat(1024);
    format!(r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{metadata},"data":{{"text":"{text}"}}}}"#)
}
