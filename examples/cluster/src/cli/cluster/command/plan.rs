//! The `cluster plan` subcommand, which answers capacity questions by simulation.

mod input;
mod json;
mod output;
mod text;

#[cfg(test)]
mod tests;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_sched::simulation::DrainOptions;

use super::status::OutputFormat;
use crate::plan::{NodeSelection, Source};
use input::InputFlags;
use output::Output;

#[derive(Args, Debug)]
pub(super) struct PlanFlags {
    #[command(flatten)]
    input: InputFlags,
    /// The output format.
    #[arg(long, short, value_enum, default_value = "text", value_name = "FORMAT")]
    output: OutputFormat,
}

// The flags of `kubectl drain` that allow a loss. A doc comment would become the subcommand's help.
#[derive(Args, Debug)]
pub(super) struct DrainFlags {
    /// Allow the loss of pods that have no controller, as `kubectl drain --force` does.
    #[arg(long)]
    force: bool,
    /// Allow the loss of emptyDir data, as `kubectl drain --delete-emptydir-data` does.
    #[arg(long)]
    delete_emptydir_data: bool,
}

#[derive(Subcommand, Debug)]
pub(super) enum PlanCommand {
    /// Count how many more pods of a workload fit without preemption, and show what runs out.
    Fit {
        /// Manifests of pods or workloads, each of which is tried alone; `-` reads standard input.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Stop counting at this many pods.
        #[arg(long, default_value_t = 100_000, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
        max: u32,
        #[command(flatten)]
        flags: PlanFlags,
    },
    /// Show where pods move, and which stay Pending, if nodes or zones go. Fails if `kubectl drain --ignore-daemonsets`
    /// would refuse, or if a pod does not run again.
    Drain {
        /// Names of the nodes to drain together.
        #[arg(value_name = "NODE", required_unless_present = "zone")]
        nodes: Vec<String>,
        /// Drain all nodes of this zone. May be repeated.
        #[arg(long, value_name = "ZONE")]
        zone: Vec<String>,
        #[command(flatten)]
        drain: DrainFlags,
        #[command(flatten)]
        flags: PlanFlags,
    },
    /// Show which nodes could go together, and why the others stay.
    Consolidate {
        #[command(flatten)]
        drain: DrainFlags,
        #[command(flatten)]
        flags: PlanFlags,
    },
}

impl PlanCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let output = self.answer().await?;
        let printed = match self.flags().output {
            OutputFormat::Text => output.lines.join("\n"),
            OutputFormat::Json => format!("{:#}", output.json),
        };
        Progress::new().say(&printed);

        match output.failure {
            Some(failure) => Err(failure.into()),
            None => Ok(()),
        }
    }

    fn flags(&self) -> &PlanFlags {
        match self {
            Self::Fit { flags, .. } | Self::Drain { flags, .. } | Self::Consolidate { flags, .. } => flags,
        }
    }

    async fn answer(&self) -> Result<Output, Failure> {
        let mut planner = self.flags().input.planner().await?;
        if let Self::Drain { drain, .. } | Self::Consolidate { drain, .. } = self {
            planner.drain_options =
                DrainOptions { force: drain.force, delete_emptydir_data: drain.delete_emptydir_data };
        }

        match self {
            Self::Fit { file, max, .. } => {
                let max = *max as usize;
                let report = planner.fit(Source::path(file), max).await?;
                Ok(Output::fit(&report, max)?)
            }
            Self::Drain { nodes, zone, .. } => {
                // `kubectl get nodes -o name` prints each name with this prefix.
                let names = nodes.iter().map(|name| name.trim_start_matches("node/").to_owned()).collect();
                let report = planner.drain(NodeSelection { names, zones: zone.clone() }).await?;
                Ok(Output::drain(&report)?)
            }
            Self::Consolidate { .. } => {
                let report = planner.consolidate().await?;
                Ok(Output::consolidation(&report)?)
            }
        }
    }
}
