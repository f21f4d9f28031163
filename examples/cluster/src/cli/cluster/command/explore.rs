//! The `cluster explore` subcommand, which tests an operator under perturbations.

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use kube_cluster_compose::testing::explore::{ExploreError, Explorer, PerturbationKind, Report, Scenario};
use kube_cluster_compose::{Failure, explained};
use kube_cluster_programs::roles::ExitError;
use kube_cluster_programs::stdio;
use tokio_util::sync::CancellationToken;

const EXIT_FINDINGS: u8 = 1;
const EXIT_NOT_RUN: u8 = 2;
const EXIT_CLEAN_RUN_FAILED: u8 = 3;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit status: 0 no findings, 1 findings, 2 could not run, 3 fails without a perturbation."
)]
pub(super) struct ExploreCommand {
    /// A directory with a scenario.yaml and its manifests, or such a file.
    scenario: PathBuf,
    /// The maximum number of perturbed runs.
    #[arg(long, default_value = "200", value_name = "RUNS")]
    budget: NonZeroUsize,
    /// Use only these kinds of perturbation: crash, lost, lag, coalesce, rewind, fail, refuse, conflict, outage,
    /// edit, disconnect.
    #[arg(long, value_delimiter = ',', value_name = "KINDS")]
    only: Vec<PerturbationKind>,
    /// Run only the perturbation that a finding names, and print its whole timeline and the operator's output.
    /// Separate several with commas.
    #[arg(long, value_name = "LINE", conflicts_with_all = ["only", "budget"])]
    replay: Option<String>,
    /// The number of runs at once, at most 16 [default: one for each core]
    #[arg(long, value_name = "RUNS", value_parser = clap::value_parser!(u8).range(1..=16))]
    jobs: Option<u8>,
    /// Also write the report as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Run even in a pod with a service account token. An operator that prefers the token to KUBECONFIG, as kopf
    /// does by default, then acts on the pod's real cluster.
    #[arg(long)]
    allow_pod_credentials: bool,
    /// The operator and its arguments, in which `{kubeconfig}`, `{webhook-port}`, `{cert-dir}` and `{free-port}`
    /// are replaced. KUBECONFIG is set.
    #[arg(last = true, required = true)]
    operator: Vec<OsString>,
}

impl ExploreCommand {
    pub(super) async fn run(self, shutdown: CancellationToken) -> Result<(), Failure> {
        let explored = tokio::task::spawn_blocking(move || self.explore(shutdown)).await?;
        let report =
            explored.map_err(|error| ExitError { status: EXIT_NOT_RUN, message: explained(&*error) })?;

        let findings = report.findings();
        if findings.is_empty() {
            return Ok(());
        }

        let (status, message) = if findings.iter().all(|finding| finding.perturbation().is_none()) {
            (EXIT_CLEAN_RUN_FAILED, "the operator fails without a perturbation")
        } else {
            (EXIT_FINDINGS, "the operator fails under perturbations")
        };
        Err(ExitError { status, message: message.to_owned() }.into())
    }

    /// Runs the exploration, and prints its report. Blocks until all runs have ended.
    fn explore(&self, shutdown: CancellationToken) -> Result<Report, Failure> {
        let explorer = self.explorer()?.until(shutdown);

        // A directory that cannot be created should fail the command before the runs, and not after them.
        if let Some(dir) = self.junit.as_ref().and_then(|path| path.parent()) {
            std::fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        }

        let report = match explorer.run() {
            Ok(report) | Err(ExploreError::Failed(report)) => report,
            Err(error) => return Err(error.into()),
        };

        if self.replay.is_some() {
            for finding in report.findings() {
                stdio::eprint_line(finding.output());
            }
        }
        stdio::print(report.to_string());

        if let Some(path) = &self.junit {
            let xml = report.junit(&self.scenario.to_string_lossy());
            std::fs::write(path, xml).map_err(|error| format!("{}: {error}", path.display()))?;
        }
        stdio::ensure_written()?;
        Ok(report)
    }

    fn explorer(&self) -> Result<Explorer, Failure> {
        let mut scenario = Scenario::load(&self.scenario)?;
        if self.allow_pod_credentials {
            scenario = scenario.allow_pod_credentials();
        }
        if scenario.webhook_port().is_some() && self.jobs > Some(1) {
            return Err("runs cannot share the scenario's webhookPort: leave out --jobs".into());
        }

        let mut explorer = scenario.explore(&self.operator).budget(self.budget.get());
        if !self.only.is_empty() {
            explorer = explorer.perturbations(self.only.clone());
        }
        if let Some(line) = &self.replay {
            explorer = explorer.replay(line);
        }
        if let Some(jobs) = self.jobs.and_then(|jobs| NonZeroUsize::new(jobs.into())) {
            explorer = explorer.jobs(jobs);
        }
        Ok(explorer.on_progress(|progress| stdio::eprint_line(progress)))
    }
}
