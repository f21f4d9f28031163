//! Compares our scheduler with upstream's, each as a separate process connected over TLS.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kube_cluster_programs::served;
use kube_sched::internal::BenchWorkload;
use tokio_util::sync::CancellationToken;

use super::harness::SchedulerHarness;
use crate::measurement::pair;
use crate::memory::MemoryUsage;
use crate::server_process::ServerProcess;
use crate::store::machine::cpu_seconds;
use crate::{Failure, Measurement, progress};

/// The binary name of both our scheduler and upstream's.
const PROGRAM: &str = "kube-scheduler";
/// The user that both schedulers authenticate as.
const USER: &str = "system:kube-scheduler";
/// The time limit for binding pods. A slow scheduler may not bind all pods within it.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// Runs a workload with the `kube-scheduler` next to this binary and with the one in `peer_bin`, using the
/// same flags.
pub(super) async fn run(shape: &BenchWorkload, peer_bin: &Path) -> Result<Vec<Measurement>, Failure> {
    let ours = measure(shape, &std::env::current_exe()?.with_file_name(PROGRAM)).await?;
    let peer = measure(shape, &peer_bin.join(PROGRAM)).await?;
    Ok(pair(ours, &peer))
}

async fn measure(shape: &BenchWorkload, program: &Path) -> Result<Vec<Measurement>, Failure> {
    progress::step(format!("{}: {}", shape.name, program.display()));
    let dir = tempfile::tempdir()?;
    let shutdown = CancellationToken::new();
    let harness = SchedulerHarness::new(shape).await?;
    harness.create_nodes().await?;
    harness.create_initial_pods().await?;
    let _stop = shutdown.clone().drop_guard();
    let kubeconfig = served::to_user(USER, &harness.api, dir.path(), shutdown).await?;
    let scheduler = start(program, &kubeconfig)?;
    let pid = scheduler.pid();
    let mut bound = harness.wait_for_scheduler().await?;

    let before = cpu_seconds(pid)?;
    let outcome = harness.measure(&mut bound, TIME_LIMIT).await?;
    let cpu_us = (cpu_seconds(pid)? - before) * 1e6;

    let name = format!("wire/{}", shape.name);
    Ok(vec![
        Measurement::rate(&name, outcome.per_second()),
        Measurement::new(format!("{name}-cpu-us"), cpu_us / outcome.bound.max(1) as f64),
        Measurement::new(format!("{name}-rss-mib"), MemoryUsage::for_pid(pid)?.rss),
    ])
}

/// Starts a scheduler without leader election or client-side rate limiting. It is killed on drop.
fn start(program: &Path, kubeconfig: &Path) -> Result<ServerProcess, Failure> {
    let mut command = Command::new(program);
    command.arg("--kubeconfig").arg(kubeconfig).args(["--leader-elect=false", "--secure-port=0"]);
    // Raises the client rate limit, which is low by default upstream, and selects JSON, the only encoding
    // that our scheduler supports.
    command.args(["--kube-api-qps=100000", "--kube-api-burst=100000"]);
    command.arg("--kube-api-content-type=application/json");
    ServerProcess::spawn(&mut command)
}
