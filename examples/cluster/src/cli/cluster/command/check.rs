//! The `cluster check` subcommand, which validates manifests without a cluster.

use std::path::PathBuf;

use clap::Args;
use ipnet::IpNet;
use kube_api::Level;
use kube_cluster_compose::Failure;
use kube_cluster_programs::binaries::kube_apiserver;
use kube_cluster_programs::roles::ExitError;
use kube_cluster_programs::stdio;

use super::status::OutputFormat;
use crate::check::{self, Config, Manifests, Report, Severity};

const EXIT_REJECTED: u8 = 1;
const EXIT_NO_VERDICT: u8 = 2;

#[derive(Args, Debug)]
#[command(
    after_help = "Exit status: 0 if nothing is rejected, 1 if something is, and 2 if the check could not run."
)]
pub(super) struct CheckCommand {
    /// YAML or JSON files, or directories of them; `-` reads standard input.
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// The Kubernetes version to check for.
    #[arg(long, default_value_t = Level::LATEST, value_parser = kube_apiserver::emulated_version, value_name = "VERSION")]
    emulated_version: Level,
    /// The namespace of objects that name none.
    #[arg(long, short, default_value = "default", value_name = "NAME")]
    namespace: String,
    /// The cluster's Service CIDR, or one of each IP family, for Services that ask for an address or a family
    /// [default: 10.96.0.0/12].
    #[arg(long, value_delimiter = ',', value_name = "CIDR")]
    service_cidr: Vec<IpNet>,
    /// Fail on warnings too, and on whatever is unchecked, such as a custom resource without its CRD.
    #[arg(long)]
    warnings_as_errors: bool,
    /// The output format.
    #[arg(long, short, value_enum, default_value = "text", value_name = "FORMAT")]
    output: OutputFormat,
}

impl CheckCommand {
    /// Runs the check as the whole program, and exits with its status.
    pub(super) fn exit(&self) -> ! {
        let Err(error) = self.run_on_own_runtime() else { std::process::exit(0) };

        stdio::eprint_line(format!("error: {error}"));
        let status = error.downcast_ref::<ExitError>().map_or(EXIT_NO_VERDICT, |error| error.status);
        std::process::exit(status.into())
    }

    pub(super) async fn run(&self) -> Result<(), Failure> {
        let report = self.check().await.map_err(no_verdict)?;

        let output = match self.output {
            OutputFormat::Text => report.to_string(),
            OutputFormat::Json => serde_json::to_string_pretty(&report)?,
        };
        stdio::print_line(output);
        stdio::ensure_written().map_err(no_verdict)?;

        let warnings = report.count(Severity::Warning) + report.count(Severity::Unchecked);
        if report.has_errors() || (self.warnings_as_errors && warnings > 0) {
            let message = "the manifests did not pass".to_owned();
            return Err(ExitError { status: EXIT_REJECTED, message }.into());
        }
        Ok(())
    }

    fn run_on_own_runtime(&self) -> Result<(), Failure> {
        // A check opens no socket, but the usual runtime handles signals, for which it opens a socket pair.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        runtime.block_on(self.run())
    }

    async fn check(&self) -> Result<Report, Failure> {
        let mut manifests = Manifests::default();
        for path in &self.paths {
            manifests.read(path)?;
        }

        // A renderer that fails at the start of a pipe leaves the input empty, which must not pass.
        if manifests.is_empty() {
            return Err("the input has no objects".into());
        }

        let config = Config {
            level: self.emulated_version,
            namespace: self.namespace.clone(),
            service_cidrs: self.service_cidr.clone(),
        };
        Ok(check::run(&manifests, &config).await?)
    }
}

fn no_verdict(error: impl ToString) -> ExitError {
    ExitError { status: EXIT_NO_VERDICT, message: error.to_string() }
}
