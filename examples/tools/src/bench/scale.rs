//! Benchmarks the control plane under simulated nodes, each with its own connection, identity, watches and Lease.

mod client;
mod control_plane;
mod encoding;
mod faults;
mod harness;
mod load;
mod node;
mod objects;
mod observer;
mod phases;
mod plot;
mod pod_lifecycle;
mod reflector;
mod stats;
mod upstream;
mod verify;

use std::path::{Path, PathBuf};

use crate::Failure;
use crate::measurement::Measurement;
use harness::ScaleHarness;

/// The options of the scale benchmark.
#[derive(clap::Args, Clone)]
pub(crate) struct ScaleBenchOptions {
    /// The sizes of the clusters, in nodes.
    #[arg(long, value_delimiter = ',', default_value = "500,1500,5000", value_name = "N,...")]
    nodes: Vec<usize>,
    /// The largest cluster size, in nodes, at which upstream's control plane is measured.
    #[arg(long, default_value_t = 500, value_name = "N")]
    peer_nodes: usize,
    /// Make one in N nodes watch all Services and EndpointSlices, as kube-proxy does.
    #[arg(long, default_value = "100", value_name = "N")]
    proxy_every: std::num::NonZeroUsize,
    /// The requests that the simulated nodes send.
    #[arg(long, value_enum, default_value = "kubelet")]
    load: NodeLoad,
    /// Skip the fault phases (50 concurrent lists, a control plane restart and node loss), which never run
    /// for upstream's control plane.
    #[arg(long)]
    no_faults: bool,
    /// The timeout of each phase, in minutes.
    #[arg(long, default_value_t = 30, value_name = "MINUTES")]
    patience: u64,
    /// Plot the results to this SVG file.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
}

/// The requests of a simulated node.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq)]
enum NodeLoad {
    /// Protobuf, and the status updates and Events with which a kubelet starts and stops a pod.
    Kubelet,
    /// JSON, and one status update and one Event per pod.
    Light,
}

/// Runs a cluster of each size. Measurement names start with the size.
///
/// # Errors
/// Fails if a phase of our control plane times out, an object or watch event is missing, or a healthy node
/// became NotReady.
pub(crate) async fn run(
    peer_bin: Option<PathBuf>,
    options: ScaleBenchOptions,
) -> Result<Vec<Measurement>, Failure> {
    let mut all = Vec::new();
    for nodes in options.nodes.iter().copied() {
        let ours = run_size(None, nodes, &options).await?;
        let peer = match peer_bin.as_deref().filter(|_| nodes <= options.peer_nodes) {
            Some(dir) => run_size(Some(dir), nodes, &options).await?,
            None => Vec::new(),
        };
        let peer = |name: &str| peer.iter().find(|figure| figure.name == name).map(|figure| figure.ours);
        all.extend(ours.into_iter().map(|figure| Measurement { peer: peer(&figure.name), ..figure }));
    }
    if let Some(file) = &options.plot {
        std::fs::write(file, plot::svg(&options.nodes, &all))?;
    }
    Ok(all)
}

async fn run_size(
    peer_bin: Option<&Path>,
    nodes: usize,
    options: &ScaleBenchOptions,
) -> Result<Vec<Measurement>, Failure> {
    let peer_bin = peer_bin.map(Path::to_owned);
    let options = options.clone();
    crate::namespace::isolated(async move || {
        let mut harness = ScaleHarness::start(peer_bin.as_deref(), nodes, &options).await?;
        match phases::run_all(&mut harness, peer_bin.is_none() && !options.no_faults).await {
            Err(error) if peer_bin.is_some() => {
                tracing::warn!(%error, nodes, "the stock control plane gets no further")
            }
            done => done?,
        }
        Ok(harness.figures)
    })
    .await
}
