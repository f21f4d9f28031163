//! Compares the startup of `TestCluster` with the kube-apiserver that envtest starts.

use std::path::Path;

use kube_cluster::TestCluster;
use tokio::time::Instant;

use super::programs::{ApiServerBinary, ApiServerProcess, NAME};
use crate::measurement::Measurement;
use crate::store::machine;
use crate::{Failure, progress};

const CLUSTERS: usize = 100;
const PEER_STARTS: usize = 5;

/// Starts single-node clusters one after another and keeps them running. Upstream's time excludes the startup
/// of its etcd.
pub(crate) async fn run(peer_bin: Option<&Path>) -> Result<Vec<Measurement>, Failure> {
    progress::step(format!("ours: starting {CLUSTERS} clusters"));
    let mut clusters = Vec::new();
    let mut times = Vec::new();
    for _ in 0..CLUSTERS {
        let started = Instant::now();
        clusters.push(TestCluster::builder().nodes(1).start().await?);
        times.push(started.elapsed().as_secs_f64() * 1e3);
    }
    let first = Measurement::new("first-ready-ms", times[0]);
    let ready = Measurement::new("ready-ms", median(times));
    let memory = Measurement::new("100-clusters-rss-mib", machine::memory(std::process::id(), "VmRSS")?);
    drop(clusters);
    Ok(match peer_bin {
        Some(dir) => {
            let peer = upstream_startup_ms(dir).await?;
            vec![first.with_peer(peer), ready.with_peer(peer), memory]
        }
        None => vec![first, ready, memory],
    })
}

/// Returns the median startup time of upstream's kube-apiserver, in milliseconds.
async fn upstream_startup_ms(dir: &Path) -> Result<f64, Failure> {
    let program = ApiServerBinary::upstream(dir.join(NAME), dir.join("etcd"));
    let mut times = Vec::new();
    for start in 1..=PEER_STARTS {
        progress::step(format!("peer: start {start} of {PEER_STARTS}"));
        times.push(ApiServerProcess::start(&program).await?.start.as_secs_f64() * 1e3);
    }
    Ok(median(times))
}

pub(super) fn median(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    times[times.len() / 2]
}
