//! Compares our scheduler with upstream's, each as a separate process connected over TLS.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use examples::served;
use kube_sched::testing::BenchWorkload;
use tokio::process::{Child, Command};
use tokio_util::sync::CancellationToken;

use super::harness::SchedulerHarness;
use crate::memory::MemoryUsage;
use crate::store::machine::cpu_seconds;
use crate::{Failure, Measurement};

/// The binary name of both our scheduler and upstream's.
const PROGRAM: &str = "kube-scheduler";
/// The user that both schedulers authenticate as.
const USER: &str = "system:kube-scheduler";
/// The time limit for binding pods. A slow scheduler may not bind all pods within it.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// A scheduler's throughput and resource usage.
#[derive(Debug)]
struct SchedulerStats {
    pods_per_second: f64,
    cpu_us_per_pod: f64,
    rss_mib: f64,
}

/// Runs a workload with the `kube-scheduler` next to this binary and with the one in `peer_bin`, using the
/// same flags.
pub(super) async fn run(shape: &BenchWorkload, peer_bin: &Path) -> Result<Vec<Measurement>, Failure> {
    let ours = measure(shape, &std::env::current_exe()?.with_file_name(PROGRAM)).await?;
    let peer = measure(shape, &peer_bin.join(PROGRAM)).await?;
    let figure = |unit: &str, part: fn(&SchedulerStats) -> f64| {
        Measurement::new(format!("wire/{}{unit}", shape.name), part(&ours)).with_peer(part(&peer))
    };
    Ok(vec![
        figure("", |run| run.pods_per_second),
        figure("-cpu-us", |run| run.cpu_us_per_pod),
        figure("-rss-mib", |run| run.rss_mib),
    ])
}

async fn measure(shape: &BenchWorkload, program: &Path) -> Result<SchedulerStats, Failure> {
    let dir = tempfile::tempdir()?;
    let shutdown = CancellationToken::new();
    let harness = SchedulerHarness::new(shape).await?;
    harness.create_nodes().await?;
    harness.create_initial_pods().await?;
    let _stop = shutdown.clone().drop_guard();
    let kubeconfig = served::to_user(USER, &harness.api, dir.path(), shutdown).await?;
    let scheduler = start(program, &kubeconfig)?;
    let pid = scheduler.id().ok_or("the scheduler has ended")?;
    let mut bound =
        harness.wait_for_scheduler().await.map_err(|error| format!("{}: {error}", program.display()))?;
    let before = cpu_seconds(pid)?;
    let outcome = harness.measure(&mut bound, TIME_LIMIT).await?;
    let cpu_us = (cpu_seconds(pid)? - before) * 1e6;
    let pods_per_second = outcome.per_second();
    let rss_mib = MemoryUsage::for_pid(pid)?.rss;
    Ok(SchedulerStats { pods_per_second, cpu_us_per_pod: cpu_us / outcome.bound.max(1) as f64, rss_mib })
}

/// Starts a scheduler without leader election or client-side rate limiting. It is killed on drop.
fn start(program: &Path, kubeconfig: &Path) -> Result<Child, Failure> {
    let mut command = Command::new(program);
    command.arg("--kubeconfig").arg(kubeconfig).args(["--leader-elect=false", "--secure-port=0"]);
    // Raises the client rate limit, which is low by default upstream, and selects JSON, the only encoding
    // that our scheduler supports.
    command.args(["--kube-api-qps=100000", "--kube-api-burst=100000"]);
    command.arg("--kube-api-content-type=application/json");
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    Ok(command.spawn().map_err(|error| format!("{}: {error}", program.display()))?)
}
