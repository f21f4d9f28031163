//! `TestCluster` beside what envtest starts.

use std::path::Path;

use kube_cluster::TestCluster;
use tokio::time::Instant;

use super::programs::{NAME, Program, Server};
use crate::Failure;
use crate::figures::Figure;
use crate::store::machine;

const CLUSTERS: usize = 100;
const PEER_STARTS: usize = 5;

/// Starts clusters of one node, one after the other, and keeps them. The peer's time leaves out the start of its etcd.
pub(crate) async fn run(peer_bin: Option<&Path>) -> Result<Vec<Figure>, Failure> {
    let (mut clusters, mut times) = (Vec::new(), Vec::new());
    for _ in 0..CLUSTERS {
        let started = Instant::now();
        clusters.push(TestCluster::builder().nodes(1).start().await?);
        times.push(started.elapsed().as_secs_f64() * 1e3);
    }
    let first = Figure::new("first-ready-ms", times[0]);
    let ready = Figure::new("ready-ms", median(times));
    let memory = Figure::new("100-clusters-rss-mib", machine::memory(std::process::id(), "VmRSS")?);
    drop(clusters);
    Ok(match peer_bin {
        Some(folder) => {
            let peer = stock_start(folder).await?;
            vec![first.beside(peer), ready.beside(peer), memory]
        }
        None => vec![first, ready, memory],
    })
}

/// In milliseconds.
async fn stock_start(folder: &Path) -> Result<f64, Failure> {
    let (program, mut times) = (Program::stock(folder.join(NAME), folder.join("etcd")), Vec::new());
    for _ in 0..PEER_STARTS {
        times.push(Server::start(&program).await?.start.as_secs_f64() * 1e3);
    }
    Ok(median(times))
}

fn median(mut times: Vec<f64>) -> f64 {
    times.sort_by(f64::total_cmp);
    times[times.len() / 2]
}
