//! Benchmarks the control plane under simulated nodes, each with its own connection, identity, watches and Lease.

pub(crate) mod bulk_pods;
mod client;
pub(crate) mod compare;
mod control_plane;
mod encoding;
mod faults;
mod harness;
mod idle;
mod load;
mod node;
mod objects;
mod observer;
mod phases;
mod plot;
mod pod_lifecycle;
mod rate_steps;
mod reflector;
mod stats;
pub(crate) mod upstream;
mod verify;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use crate::measurement::{Measurement, pair};
use crate::watchdog::{self, guard};
use crate::{Failure, progress};
use control_plane::ControlPlane;
use harness::ScaleHarness;
use phases::Phase;

/// The options of the scale benchmark.
#[derive(clap::Args, Clone)]
pub(crate) struct ScaleBenchOptions {
    #[command(flatten)]
    binaries: ClusterBinaries,
    /// The sizes of the clusters, in nodes.
    #[arg(long, value_delimiter = ',', default_value = "500,1500,5000", value_name = "N,...")]
    nodes: Vec<usize>,
    /// The largest cluster size, in nodes, at which upstream's control plane is measured.
    #[arg(long, default_value_t = 500, value_name = "N")]
    peer_nodes: usize,
    /// Make one in N nodes watch all Services and EndpointSlices, as kube-proxy does.
    #[arg(long, default_value = "100", value_name = "N")]
    proxy_every: NonZeroUsize,
    /// The requests that the simulated nodes send.
    #[arg(long, value_enum, default_value = "kubelet")]
    load: NodeLoad,
    /// Skip the fault phases (50 concurrent lists, a control plane restart and node loss), which never run
    /// for upstream's control plane.
    #[arg(long)]
    no_faults: bool,
    /// Create the Deployments' pods at this rate per second, and report whether upstream's SLOs held. Several
    /// rates run in turn, each for the same time [default: as fast as pods start].
    #[arg(long, value_delimiter = ',', value_name = "N,...")]
    rate: Vec<NonZeroUsize>,
    /// The last phase to run.
    #[arg(long, value_enum, default_value = "delete", value_name = "PHASE")]
    stop_after: Phase,
    /// Plot the results to this SVG file.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
}

#[derive(clap::Args, Clone)]
struct ClusterBinaries {
    /// The `cluster` binary to measure [default: the one next to this binary].
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    cluster: Option<PathBuf>,
    /// Another `cluster` binary to compare with, which runs second.
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    baseline: Option<PathBuf>,
}

impl ClusterBinaries {
    fn ours(&self) -> Result<PathBuf, Failure> {
        Ok(self.cluster.clone().unwrap_or(std::env::current_exe()?.with_file_name("cluster")))
    }
}

/// Rejects a wrong path before the first side has run.
fn existing_file(path: &str) -> std::io::Result<PathBuf> {
    std::fs::canonicalize(path)
}

/// The requests of a simulated node.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq)]
enum NodeLoad {
    /// Protobuf, and the status updates and Events with which a kubelet starts and stops a pod.
    Kubelet,
    /// JSON, and one status update and one Event per pod.
    Light,
}

/// Runs a cluster of each size, and prints its measurements, whose names start with the size.
///
/// # Errors
/// Fails if a phase of a `cluster` times out, an object or watch event is missing, or a healthy node
/// became NotReady.
pub(crate) async fn run(peer_bin: Option<&Path>, options: ScaleBenchOptions) -> Result<(), Failure> {
    let baseline = options.binaries.baseline.clone().map(ControlPlane::Cluster);
    if baseline.is_some() && peer_bin.is_some() {
        return Err("--baseline and --peer-bin exclude each other".into());
    }

    let mut all = Vec::new();
    for nodes in options.nodes.iter().copied() {
        let upstream = peer_bin.filter(|_| nodes <= options.peer_nodes);
        let upstream = upstream.map(|dir| ControlPlane::Upstream(dir.to_owned()));
        all.extend(run_size(baseline.clone().or(upstream), nodes, &options).await?);
    }

    if let Some(file) = &options.plot {
        let peer = if baseline.is_some() { "the baseline" } else { "the stock control plane" };
        std::fs::write(file, plot::svg(&options.nodes, &all, peer))?;
    }
    Ok(())
}

/// Runs both sides, and prints the measurements that exist even if one fails.
async fn run_size(
    peer: Option<ControlPlane>,
    nodes: usize,
    options: &ScaleBenchOptions,
) -> Result<Vec<Measurement>, Failure> {
    let ours = run_side(ControlPlane::Cluster(options.binaries.ours()?), nodes, options.clone()).await?;
    let theirs = match peer {
        Some(peer) if ours.error.is_none() => run_side(peer, nodes, options.clone()).await?,
        _ => Outcome::default(),
    };

    let figures = pair(ours.figures, &theirs.figures);
    crate::print(&figures);
    ours.error.or(theirs.error).map_or(Ok(figures), Err)
}

#[derive(Default)]
struct Outcome {
    figures: Vec<Measurement>,
    error: Option<Failure>,
}

async fn run_side(side: ControlPlane, nodes: usize, options: ScaleBenchOptions) -> Result<Outcome, Failure> {
    progress::step(format!("{side}, {nodes} nodes: start"));

    crate::namespace::isolated(async move || {
        let mut harness = guard(ScaleHarness::start(&side, nodes, &options)).await?;
        let mut error = guard(phases::run_all(&mut harness, &side)).await.err();

        if let Some(error) = error.take_if(|_| matches!(side, ControlPlane::Upstream(_))) {
            progress::report(format!("warning: {}", watchdog::explain(&error)));
        }
        Ok(Outcome { figures: harness.figures, error })
    })
    .await
}
