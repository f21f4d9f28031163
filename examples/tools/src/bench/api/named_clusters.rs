//! Compares a three-node cluster from `cluster create` with upstream's kube-apiserver alone.

use std::fs;
use std::path::Path;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::programs::{ApiServerBinary, ApiServerProcess, NAME};
use super::test_clusters::median;
use crate::measurement::Measurement;
use crate::memory::MemoryUsage;
use crate::watchdog::guard;
use crate::{Failure, progress};

const STARTS: usize = 5;
/// The delay before memory is read, because memory used during startup is released late.
const SETTLE_TIME: Duration = Duration::from_secs(10);

struct Sample {
    ready: Duration,
    pss_mib: f64,
}

/// Starts ours and upstream's in turn, both on all CPUs. Upstream's figures exclude its etcd and its certificates.
pub(crate) async fn run(peer_bin: Option<&Path>) -> Result<Vec<Measurement>, Failure> {
    // The cluster's processes outlive `cluster create`. This keeps them among our descendants.
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;

    let mut ours = Vec::new();
    let mut upstream = Vec::new();
    for start in 1..=STARTS {
        progress::step(format!("ours: start {start} of {STARTS}"));
        ours.push(sample_cluster().await?);
        if let Some(dir) = peer_bin {
            progress::step(format!("peer: start {start} of {STARTS}"));
            upstream.push(guard(sample_upstream(dir)).await?);
        }
    }

    let measurement = |name: &str, value: fn(&Sample) -> f64| Measurement {
        peer: peer_bin.map(|_| median(upstream.iter().map(value).collect())),
        ..Measurement::new(name, median(ours.iter().map(value).collect()))
    };
    Ok(vec![
        measurement("3-nodes-ready-ms", |sample| sample.ready.as_secs_f64() * 1e3),
        measurement("3-nodes-pss-mib", |sample| sample.pss_mib),
    ])
}

async fn sample_cluster() -> Result<Sample, Failure> {
    let dir = tempfile::tempdir()?;
    let sample = guard(create_cluster(dir.path())).await;

    let deleted = cluster(dir.path(), &["delete", "bench"]).await;
    sample.and_then(|sample| deleted.map(|()| sample))
}

async fn create_cluster(dir: &Path) -> Result<Sample, Failure> {
    let started = Instant::now();
    cluster(dir, &["create", "bench", "--workers=2"]).await?;
    let ready = started.elapsed();

    sleep(SETTLE_TIME).await;
    Ok(Sample { ready, pss_mib: descendants_pss()? })
}

async fn sample_upstream(dir: &Path) -> Result<Sample, Failure> {
    let program = ApiServerBinary::upstream(dir.join(NAME), dir.join("etcd")).unpinned();
    let server = ApiServerProcess::start(&program).await?;

    sleep(SETTLE_TIME).await;
    Ok(Sample { ready: server.start, pss_mib: MemoryUsage::for_pid(server.pid())?.pss })
}

/// Runs `cluster` with its clusters and its kubeconfig in `dir`.
async fn cluster(dir: &Path, arguments: &[&str]) -> Result<(), Failure> {
    let mut command = Command::new(std::env::current_exe()?.with_file_name("cluster"));
    command.env("KUBE_CLUSTERS_DIR", dir.join("clusters")).env("KUBECONFIG", dir.join("kubeconfig"));

    let output = command.args(arguments).kill_on_drop(true).output().await?;
    if !output.status.success() {
        return Err(
            format!("cluster {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr)).into()
        );
    }
    Ok(())
}

/// Sums the proportional set sizes of all processes below this one, so that the executable counts once.
fn descendants_pss() -> Result<f64, Failure> {
    let entries = fs::read_dir("/proc")?.flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let is_descendant = |pid: &u32| {
        std::iter::successors(parent(*pid), |pid| parent(*pid)).any(|pid| pid == std::process::id())
    };

    let descendants = Vec::from_iter(pids.filter(is_descendant));
    if descendants.is_empty() {
        return Err("the cluster has no processes".into());
    }
    descendants.into_iter().map(|pid| Ok(MemoryUsage::for_pid(pid)?.pss)).sum()
}

/// Returns the parent of a process, unless the process has exited.
fn parent(pid: u32) -> Option<u32> {
    let status =
        fs::read_to_string(format!("/proc/{pid}/status")).ok().filter(|status| status.contains("VmRSS:"))?;
    status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}
