//! The `cluster status` subcommand.

use clap::{Args, ValueEnum};
use kube_cluster_compose::Failure;
use kube_cluster_machine::admin::StatusReport;
use kube_cluster_programs::progress::Progress;

use super::DataDirFlag;
use super::named::{self, ClustersDirFlag};

#[derive(Args, Debug)]
pub(super) struct StatusCommand {
    /// A named cluster, instead of this machine's [default: that of the current context, if there is no data directory].
    #[arg(conflicts_with = "data_dir")]
    name: Option<String>,
    #[command(flatten)]
    clusters: ClustersDirFlag,
    #[command(flatten)]
    dir: DataDirFlag,
    /// The output format.
    #[arg(long, short, value_enum, default_value = "text", value_name = "FORMAT")]
    output: OutputFormat,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
pub(super) enum OutputFormat {
    Text,
    Json,
}

impl StatusCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let cluster = match &self.name {
            Some(name) => Some(self.clusters.clusters().open(name)?),
            None => self.clusters.announce_current_cluster(&self.dir.data_dir),
        };

        // A named cluster's machines are its nodes, so this same command runs in one of them.
        if let Some(cluster) = cluster {
            let format = self.output.to_possible_value().unwrap_or_default();
            return named::exec(&cluster, None, &["cluster", "status", "--output", format.get_name()]);
        }

        let report = StatusReport::read(&self.dir.data_dir).await?;
        let output = match self.output {
            OutputFormat::Text => report.to_string(),
            OutputFormat::Json => serde_json::to_string_pretty(&report)?,
        };
        Progress::new().say(&output);

        if !report.healthy {
            return Err(report.faults().into());
        }
        Ok(())
    }
}
