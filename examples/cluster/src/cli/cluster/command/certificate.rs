//! The `cluster certificate` subcommands, which check and rotate certificates and CAs.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use jiff::Timestamp;
use kube_cluster_compose::Failure;
use kube_cluster_machine::admin;
use kube_cluster_machine::internal::{Reporter, perform};
use kube_cluster_machine::procedure::{CaRotationPhase, CaRotationProcedure};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::table::format_table;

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
            Self::Check(dir) => check(&dir.data_dir),
            Self::Rotate(dir) => rotate(&dir.data_dir),
            Self::RotateCa(step) => step.run().await,
        }
    }
}

fn check(dir: &Path) -> Result<(), Failure> {
    let files = admin::certificates(dir)?;
    let now = Timestamp::now();

    let mut rows = Vec::new();
    for file in &files {
        let Some(certificate) = &file.certificate else { continue };
        let days_left = certificate.not_after.duration_since(now).as_hours() / 24;
        let renewed_by = if file.is_renewed() { "cluster" } else { "operator" };
        rows.push([
            file.path.display().to_string(),
            certificate.not_after.strftime("%F").to_string(),
            days_left.to_string(),
            certificate.issuer.clone(),
            renewed_by.to_owned(),
        ]);
    }
    Progress::new().say(&format_table(["CERTIFICATE", "EXPIRES", "DAYS", "ISSUER", "RENEWED BY"], rows));

    let warnings: Vec<String> = files.iter().filter_map(|file| file.warning(now)).collect();
    if !warnings.is_empty() {
        return Err(warnings.join("\n").into());
    }
    Ok(())
}

fn rotate(dir: &Path) -> Result<(), Failure> {
    for path in admin::rotate_certificates(dir)? {
        Progress::new().say(&format!("{} is issued again", path.display()));
    }
    Progress::new().say("a running cluster reloads them and updates its kubeconfigs within 10 s");
    Ok(())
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
    dir: DataDirFlag,
}

impl RotateCaCommand {
    async fn run(self) -> Result<(), Failure> {
        match self {
            Self::Create { file, only_service_account_key } => {
                if only_service_account_key {
                    CaRotationProcedure::write_service_account_key(&file)?;
                } else {
                    CaRotationProcedure::write_keys(&file)?;
                }

                let file = file.display();
                Progress::new()
                    .say(&format!("{file} holds the new keys; keep it secret, and delete it after `trust`"));
                Ok(())
            }
            Self::Trust { file, options } => {
                RotateCaStepArgs { force: false, options }.run(CaRotationPhase::Trust(file)).await
            }
            Self::Switch(step) => step.run(CaRotationPhase::Switch).await,
            Self::Finish(step) => step.run(CaRotationPhase::Finish).await,
            Self::Abort { force, options } => {
                RotateCaStepArgs { force, options }.run(CaRotationPhase::Abort).await
            }
        }
    }
}

impl RotateCaStepArgs {
    async fn run(self, phase: CaRotationPhase) -> Result<(), Failure> {
        let mut procedure = CaRotationProcedure::default();
        procedure.data_dir = self.options.dir.data_dir;
        procedure.dry_run = self.options.dry_run;
        procedure.force = self.force;

        perform::rotate_ca(&procedure, phase, &Reporter::printing()).await
    }
}
