//! Finds the planted bugs of a kube-rs operator with `explore`, and measures how fast it runs.
//!
//! ```sh
//! cargo run --example explore_operator                            # the correct operator
//! cargo run --example explore_operator -- --bug stale-cleanup     # --help lists the bugs
//! ```

mod database;
mod operator;
#[cfg(test)]
mod tests;

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret};
use kube::{Api, ResourceExt};
use kube_cluster::testing::explore::{ExploreError, Explorer, PerturbationKind, State, explore};
use kube_cluster::{Failure, TestCluster};
use tokio::time::{Instant, sleep};

use database::{CRD, Database};
use operator::Bug;

/// The built-in controllers that the scenario needs. Leaving out the others makes runs faster.
const CONTROLLERS: [&str; 5] = [
    "garbage-collector-controller",
    "job-controller",
    "node-lifecycle-controller",
    "persistentvolumeclaim-protection-controller",
    "root-ca-certificate-publisher-controller",
];
/// Longer than a lagging watch and the operator's retries.
const PAUSE: Duration = Duration::from_secs(30);

/// Explores an example operator.
#[derive(Debug, Parser)]
struct Args {
    /// The bug to switch on.
    #[arg(long)]
    bug: Option<Bug>,
    /// The maximum number of perturbed runs.
    #[arg(long, default_value_t = 200)]
    budget: usize,
    /// Runs only this kind of perturbation, such as crash, lag or rewind.
    #[arg(long)]
    only: Option<PerturbationKind>,
    /// Runs only this perturbation, such as crash@7.
    #[arg(long)]
    replay: Option<String>,
}

fn database_manifest(replicas: usize) -> String {
    let spec = format!("spec: {{replicas: {replicas}}}");
    format!("{{apiVersion: example.com/v1, kind: Database, metadata: {{name: db}}, {spec}}}")
}

/// Creates a Database, replaces it with another of the same name, and scales that down in two steps.
async fn scenario(cluster: &TestCluster) -> Result<(), Failure> {
    cluster.apply(&database_manifest(1)).await?;
    cluster.wait_ready::<Database>("db").await?;

    Api::<Database>::default_namespaced(cluster.admin()).delete("db", &Default::default()).await?;
    cluster.wait_deleted::<Database>("db").await?;
    cluster.wait_deleted::<PersistentVolumeClaim>("db").await?;
    cluster.wait_deleted::<Secret>("db").await?;
    cluster.wait_deleted::<ConfigMap>("db").await?;
    cluster.wait_deleted::<Pod>("db-0").await?;

    cluster.apply(&database_manifest(3)).await?;
    cluster.wait_ready::<Database>("db").await?;
    cluster.apply(&database_manifest(2)).await?;
    sleep(PAUSE).await;
    cluster.apply(&database_manifest(1)).await?;
    cluster.wait_ready::<Database>("db").await?;
    Ok(())
}

fn databases_have_volumes(state: &State) -> kube_cluster::Result<bool> {
    for database in state.list::<Database>()? {
        let is_in_use = database.status.is_some() && database.metadata.deletion_timestamp.is_none();
        if is_in_use && state.get::<PersistentVolumeClaim>(&database.name_any())?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn explorer(bug: Option<Bug>) -> Explorer {
    explore(move |client| operator::run(client, bug), scenario)
        .cluster(|cluster| cluster.controllers(CONTROLLERS))
        .manifests(CRD)
        .settle_time(PAUSE)
        .invariant("a Database keeps its volume", databases_have_volumes)
}

#[expect(clippy::print_stdout, clippy::print_stderr, reason = "it is a program")]
fn main() -> Result<ExitCode, ExploreError> {
    let args = Args::parse();
    let start = Instant::now();

    let mut explorer = explorer(args.bug).budget(args.budget).on_progress(|progress| eprintln!("{progress}"));
    if let Some(kind) = args.only {
        explorer = explorer.perturbations([kind]);
    }
    if let Some(line) = args.replay {
        explorer = explorer.replay(line);
    }

    let report = match explorer.run() {
        Ok(report) | Err(ExploreError::Failed(report)) => report,
        Err(error) => return Err(error),
    };

    let seconds = start.elapsed().as_secs_f64();
    let runs_per_minute = report.runs() as f64 * 60.0 / seconds;
    println!("{report}\n{seconds:.1} s, {runs_per_minute:.0} perturbed runs a minute");
    Ok(if report.findings().is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
