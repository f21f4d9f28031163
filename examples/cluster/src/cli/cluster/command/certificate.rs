//! `cluster certificate`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_machine::admin;
use kube_cluster_machine::procedure::rotate_ca;

use super::DataDir;

#[derive(Subcommand, Debug)]
pub(super) enum CertificateCommand {
    /// List this machine's certificates. Fails if one expires within 30 days.
    Check(DataDir),
    /// Issue this machine's certificates again, with new keys. A running cluster reloads them. The old ones stay valid.
    Rotate(DataDir),
    /// Replace the CAs and the service account key, in steps with an overlap.
    #[command(subcommand)]
    RotateCa(RotateCa),
}

impl CertificateCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        match self {
            Self::Check(of) => admin::check_certificates(&of.data_dir),
            Self::Rotate(of) => admin::rotate_certificates(&of.data_dir),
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
        of: DataDir,
    },
    /// Step 2, on every control plane node: sign with the new keys, and issue all certificates again.
    Switch(Step),
    /// Step 3, on every control plane node: delete the old keys. What they signed is no longer accepted.
    Finish(Step),
}

#[derive(Args, Debug)]
pub(super) struct Step {
    /// Do not wait for nodes that have not taken the step before. They have to join again.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    of: DataDir,
}

impl RotateCa {
    async fn run(self) -> Result<(), Failure> {
        match self {
            Self::Create { file, only_service_account_key } => {
                rotate_ca::create(&file, only_service_account_key)
            }
            Self::Trust { file, of } => rotate_ca::trust(&of.data_dir, &file).await,
            Self::Switch(Step { force, of }) => rotate_ca::switch(&of.data_dir, force).await,
            Self::Finish(Step { force, of }) => rotate_ca::finish(&of.data_dir, force).await,
        }
    }
}
