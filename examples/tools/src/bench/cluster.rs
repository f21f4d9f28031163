pub(crate) mod process;

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::apps::v1::Deployment;
use kube::Api;
use kube::api::PostParams;
use kube_node::internal::shim;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::Measurement;
use super::memory::{MemoryUsage, processes};
use crate::watchdog::guard;
use crate::{Failure, progress};
use kube_cluster::cli::client;
use kube_cluster_programs::demo_image;
use process::{ClusterProcess, StartupTimes};

/// The number of starts from which the median is taken.
const STARTS: usize = 5;
const PODS: i32 = 100;
/// The delay before memory is read, because memory used during startup is released late.
const SETTLE_TIME: Duration = Duration::from_secs(10);
const READY_TIMEOUT: Duration = Duration::from_secs(300);

/// Benchmarks the `cluster` binary next to this one, with the embedded runtime, in its own network namespace.
/// Measures fresh starts and restarts (median of five), memory with the demo and with 100 more pods, the time
/// until those are ready, and the memory of a pod's shim. Requires root and `ip`.
///
/// # Errors
/// Fails if not run as root or if the cluster misbehaves.
pub(crate) async fn run() -> Result<Vec<Measurement>, Failure> {
    let measured = super::namespace::isolated(async || {
        Ok([measure_starts().await?, in_new_data_dir(measure_pods).await?].concat())
    });
    Ok(measured.await?.into_iter().map(|(name, value)| Measurement::new(name, value)).collect())
}

type NamedValues = Vec<(&'static str, f64)>;

/// Removes the containers that `work` leaves, even if it fails.
async fn in_new_data_dir<T>(work: impl AsyncFnOnce(&Path) -> Result<T, Failure>) -> Result<T, Failure> {
    let dir = tempfile::tempdir()?;
    let result = guard(work(dir.path())).await;

    let cleaned = process::clean(dir.path()).await;
    result.and_then(|value| cleaned.map(|()| value))
}

async fn measure_starts() -> Result<NamedValues, Failure> {
    let mut fresh = Vec::new();
    let mut restart = Vec::new();
    for start in 1..=STARTS {
        progress::step(format!("start and restart {start} of {STARTS}"));
        let start_twice = async |dir: &Path| {
            for times in [&mut fresh, &mut restart] {
                let mut cluster = ClusterProcess::start(dir)?;
                times.push(cluster.wait_until_serving().await?);
                cluster.stop().await?;
            }
            Ok(())
        };
        in_new_data_dir(start_twice).await?;
    }

    let first_response = median(fresh.iter().filter_map(|times| times.first_response).collect());
    let median = |samples: &[StartupTimes], part: fn(&StartupTimes) -> Duration| {
        median(samples.iter().map(part).collect())
    };
    Ok(vec![
        ("fresh-first-line-ms", median(&fresh, |times| times.first_line)),
        ("fresh-node-ready-ms", median(&fresh, |times| times.node_ready)),
        ("fresh-first-answer-ms", first_response),
        ("again-first-line-ms", median(&restart, |times| times.first_line)),
        ("again-node-ready-ms", median(&restart, |times| times.node_ready)),
    ])
}

/// Returns the median in milliseconds. For an even count, takes the upper middle value.
fn median(mut times: Vec<Duration>) -> f64 {
    times.sort();
    times.get(times.len() / 2).map_or(f64::NAN, |time| time.as_secs_f64() * 1000.0)
}

async fn measure_pods(dir: &Path) -> Result<NamedValues, Failure> {
    progress::step(format!("running {PODS} pods"));
    let mut cluster = ClusterProcess::start(dir)?;
    cluster.wait_until_serving().await?;
    sleep(SETTLE_TIME).await;
    let idle = MemoryUsage::for_pid(cluster.pid()?)?;
    let started = Instant::now();
    timeout(READY_TIMEOUT, deploy(dir)).await.map_err(|_| format!("{PODS} pods do not become ready"))??;
    let ready = started.elapsed();
    sleep(SETTLE_TIME).await;
    let busy = MemoryUsage::for_pid(cluster.pid()?)?;
    let shim_memory = MemoryUsage::mean(&processes(shim::PROGRAM_NAME, dir)?)?;
    cluster.stop().await?;
    Ok(vec![
        ("idle-rss-mib", idle.rss),
        ("idle-pss-mib", idle.pss),
        ("pods-100-ready-ms", ready.as_secs_f64() * 1000.0),
        ("pods-100-rss-mib", busy.rss),
        ("pods-100-pss-mib", busy.pss),
        ("supervisor-rss-mib", shim_memory.rss),
        ("supervisor-pss-mib", shim_memory.pss),
    ])
}

/// Creates a Deployment and waits until all its pods are ready.
async fn deploy(dir: &Path) -> Result<(), Failure> {
    let api =
        Api::<Deployment>::default_namespaced(client::from_kubeconfig(&dir.join("admin.kubeconfig")).await?);
    let deployment = serde_json::from_value(json!({"metadata": {"name": "many"}, "spec": {
        "replicas": PODS,
        "selector": {"matchLabels": {"app": "many"}},
        "template": {"metadata": {"labels": {"app": "many"}}, "spec": {"containers": [{
            "name": "demo", "image": demo_image::NAME, "imagePullPolicy": "IfNotPresent"}]}}}}))?;
    api.create(&PostParams::default(), &deployment).await?;
    while api.get("many").await?.status.and_then(|status| status.ready_replicas) != Some(PODS) {
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_returns_middle_value() {
        assert_eq!(median([3, 1, 2].map(Duration::from_millis).to_vec()), 2.0);
        assert!(median(Vec::new()).is_nan());
    }
}
