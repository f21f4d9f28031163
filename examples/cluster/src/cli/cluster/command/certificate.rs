//! The `cluster certificate` subcommands, which check and rotate certificates and CAs.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_machine::{admin, procedure};

use super::DataDirFlag;

#[derive(Subcommand, Debug)]
pub(super) enum CertificateCommand {
    /// List this machine's certificates. Fails if one expires within 30 days.
    Check(DataDirFlag),
    /// Issue this machine's certificates again, with new keys. A running cluster reloads them. The old ones stay valid.
    Rotate(DataDirFlag),
    /// Replace the CAs and the service account key, in steps with an overlap.
    #[command(subcommand)]
    RotateCa(RotateCa),
}

impl CertificateCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        match self {
            Self::Check(dir) => admin::check_certificates(&dir.data_dir),
            Self::Rotate(dir) => admin::rotate_certificates(&dir.data_dir),
            Self::RotateCa(step) => step.run().await,
        }
    }
}

#[derive(Subcommand, Debug)]
pub(super) enum RotateCa {
    /// Write new keys to a file. Copy it to every control plane node.
    Create {
        /// The file to create.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Leave the CAs as they are.
        #[arg(long)]
        only_service_account_key: bool,
    },
    /// Step 1, on every control plane node: trust the new keys beside the old ones.
    Trust {
        /// The file of `create`.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        options: RotateCaOptions,
    },
    /// Step 2, on every control plane node: sign with the new keys, and issue all certificates again.
    Switch(RotateCaStepArgs),
    /// Step 3, on every control plane node: delete the old keys. What they signed is no longer accepted.
    Finish(RotateCaStepArgs),
    /// Instead of step 2, on every control plane node: delete the new keys, as after trusting the wrong file.
    Abort {
        /// Do not ask whether other nodes have switched. Those have to join again.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        options: RotateCaOptions,
    },
}

#[derive(Args, Debug)]
pub(super) struct RotateCaStepArgs {
    /// Do not wait for nodes that have not taken the step before. They have to join again.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    options: RotateCaOptions,
}

#[derive(Args, Debug)]
pub(super) struct RotateCaOptions {
    /// Print the steps, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    of: DataDirFlag,
}

impl RotateCa {
    async fn run(self) -> Result<(), Failure> {
        let procedure = |RotateCaOptions { dry_run, of: DataDirFlag { data_dir } }, force| assign!(procedure::RotateCa::default(); data_dir, force, dry_run);
        match self {
            Self::Create { file, only_service_account_key } => {
                procedure::RotateCa::create(&file, only_service_account_key)
            }
            Self::Trust { file, options } => procedure(options, false).trust(&file).await,
            Self::Switch(RotateCaStepArgs { force, options }) => procedure(options, force).switch().await,
            Self::Finish(RotateCaStepArgs { force, options }) => procedure(options, force).finish().await,
            Self::Abort { force, options } => procedure(options, force).abort().await,
        }
    }
}
