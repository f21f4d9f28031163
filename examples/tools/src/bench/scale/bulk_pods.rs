//! Benchmarks a whole `cluster` with its own simulated nodes: one large Deployment starts, and its namespace is deleted.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::client::SimulatedClient;
use super::control_plane::ControlPlaneProcesses;
use super::{ClusterBinaries, load};
use crate::measurement::pair;
use crate::watchdog::guard;
use crate::{Failure, Measurement, progress};

const PODS_PER_NODE: usize = 50;
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/bulk/deployments";

/// The options of `bench pods`.
#[derive(clap::Args)]
pub(crate) struct PodsBenchOptions {
    #[command(flatten)]
    binaries: ClusterBinaries,
    /// The number of pods. There is a node for every 50.
    #[arg(long, default_value = "5000", value_name = "N")]
    pods: NonZeroUsize,
}

pub(crate) async fn run(options: PodsBenchOptions) -> Result<Vec<Measurement>, Failure> {
    let pods = options.pods.get();
    let run_side =
        |program: PathBuf| crate::namespace::isolated(async move || guard(measure(&program, pods)).await);

    let ours = run_side(options.binaries.ours()?).await?;
    match options.binaries.baseline {
        Some(baseline) => Ok(pair(ours, &run_side(baseline).await?)),
        None => Ok(ours),
    }
}

async fn measure(program: &Path, pods: usize) -> Result<Vec<Measurement>, Failure> {
    progress::step(format!("{}: start", program.display()));
    let nodes = pods.div_ceil(PODS_PER_NODE);
    let cluster =
        ControlPlaneProcesses::cluster(Command::new(program), &["--nodes", &nodes.to_string()]).await?;
    let admin = cluster.wait_until_serving().await?;
    prepare(&admin, nodes).await?;

    progress::step(format!("{}: creating {pods} pods", program.display()));
    let created = timed(&cluster, &format!("pods-{pods}-create"), create(&admin, pods)).await?;

    progress::step(format!("{}: deleting their namespace", program.display()));
    let deleted = timed(&cluster, &format!("pods-{pods}-delete"), delete(&admin)).await?;
    Ok([created, deleted].concat())
}

async fn timed(
    cluster: &ControlPlaneProcesses,
    name: &str,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<Vec<Measurement>, Failure> {
    let started = Instant::now();
    let cpu = cluster.cpu()?;
    work.await?;

    let figures = vec![
        Measurement::new(format!("{name}-s"), started.elapsed().as_secs_f64()),
        Measurement::new(format!("{name}-cpu-s"), cluster.cpu()? - cpu),
        Measurement::new(format!("{name}-peak-mib"), cluster.take_peak_rss()?),
    ];
    figures.iter().for_each(progress::report);
    Ok(figures)
}

async fn prepare(admin: &SimulatedClient, nodes: usize) -> Result<(), Failure> {
    // The machine's own node is one more.
    let is_untainted = |node: &&Value| node["spec"]["taints"][0].is_null();
    admin.wait_for("/api/v1/nodes", |list| items(list).filter(is_untainted).count() > nodes).await?;

    admin.create("/api/v1/namespaces", &json!({"metadata": {"name": "bulk"}})).await?;
    admin.wait_for("/api/v1/namespaces/bulk/serviceaccounts/default", |_| true).await
}

async fn create(admin: &SimulatedClient, pods: usize) -> Result<(), Failure> {
    let mut template = load::template("bulk", "first");
    template["spec"]["nodeSelector"] = json!({});

    admin.create(DEPLOYMENTS, &load::deployment("bulk", pods, &template)).await?;
    admin
        .wait_for(&format!("{DEPLOYMENTS}/bulk"), |deployment| deployment["status"]["readyReplicas"] == pods)
        .await
}

async fn delete(admin: &SimulatedClient) -> Result<(), Failure> {
    admin.delete("/api/v1/namespaces/bulk").await?;
    admin
        .wait_for("/api/v1/namespaces?fieldSelector=metadata.name%3Dbulk", |list| items(list).count() == 0)
        .await
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}
