//! The `cluster certificate` subcommands, which check and rotate certificates and CAs.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_machine::{admin, procedure};
use kube_cluster_programs::progress::Progress;

use super::DataDirFlag;

#[derive(Subcommand, Debug)]
pub(super) enum CertificateCommand {
    /// List this machine's certificates. Fails if one expires within 30 days.
    Check(DataDirFlag),
    /// Reissue this machine's certificates with new keys. A running cluster reloads them. The old
    /// certificates stay valid.
    Rotate(DataDirFlag),
    /// Rotate the CAs and the service account key in steps, during which both old and new keys are trusted.
    #[command(subcommand)]
    RotateCa(RotateCaCommand),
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
pub(super) enum RotateCaCommand {
    /// Generate new CAs and a service account key into a file. Copy the file to every control plane node.
    Create {
        /// Path of the key file to create.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Rotate only the service account key, and keep the CAs.
        #[arg(long)]
        only_service_account_key: bool,
    },
    /// Step 1, on every control plane node: trust the new keys in addition to the old keys.
    Trust {
        /// Path of the key file written by "rotate-ca create".
        #[arg(value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        options: RotateCaOptions,
    },
    /// Step 2, on every control plane node: sign with the new keys, and reissue all certificates.
    Switch(RotateCaStepArgs),
    /// Step 3, on every control plane node: delete the old keys. Certificates and tokens that they signed are
    /// no longer accepted.
    Finish(RotateCaStepArgs),
    /// Instead of step 2, on every control plane node: delete the new keys, for example after trusting the
    /// wrong key file.
    Abort {
        /// Abort without checking whether other nodes have switched to the new keys. Nodes that have switched
        /// must rejoin the cluster.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        options: RotateCaOptions,
    },
}

#[derive(Args, Debug)]
pub(super) struct RotateCaStepArgs {
    /// Do not wait for nodes that have not completed the previous rotation step. Those nodes must rejoin the
    /// cluster.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    options: RotateCaOptions,
}

#[derive(Args, Debug)]
pub(super) struct RotateCaOptions {
    /// Print the steps without applying them.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    of: DataDirFlag,
}

impl RotateCaCommand {
    async fn run(self) -> Result<(), Failure> {
        let procedure = |RotateCaOptions { dry_run, of: DataDirFlag { data_dir } }, force| assign!(procedure::CaRotationProcedure::default(); data_dir, force, dry_run);
        match self {
            Self::Create { file, only_service_account_key } => {
                match only_service_account_key {
                    true => procedure::CaRotationProcedure::write_service_account_key(&file)?,
                    false => procedure::CaRotationProcedure::write_keys(&file)?,
                }

                let file = file.display();
                Progress::new()
                    .say(&format!("{file} holds the new keys; keep it secret, and delete it after `trust`"));
                Ok(())
            }
            Self::Trust { file, options } => procedure(options, false).trust(&file).await,
            Self::Switch(RotateCaStepArgs { force, options }) => procedure(options, force).switch().await,
            Self::Finish(RotateCaStepArgs { force, options }) => procedure(options, force).finish().await,
            Self::Abort { force, options } => procedure(options, force).abort().await,
        }
    }
}
