//! The `cluster encryption` subcommands, which manage encryption of Secrets at rest.

use clap::Subcommand;
use kube_cluster_compose::Failure;
use kube_cluster_machine::admin::{ClusterAdminAccess, EncryptionStatus};
use kube_cluster_machine::internal::{EncryptionChange, change_encryption};
use kube_cluster_programs::progress::Progress;

use super::token::AdminFlags;

#[derive(Subcommand, Debug)]
pub(super) enum EncryptionCommand {
    /// Encrypt all existing and future Secrets.
    Enable(AdminFlags),
    /// Re-encrypt all Secrets with a new key.
    Rotate(AdminFlags),
    /// Decrypt all Secrets and store them unencrypted.
    Disable(AdminFlags),
    /// Show the active key, and the control plane nodes that lack it.
    Status(AdminFlags),
}

impl EncryptionCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let status = match self {
            Self::Enable(flags) => apply(flags, EncryptionChange::Enable).await?,
            Self::Rotate(flags) => apply(flags, EncryptionChange::Rotate).await?,
            Self::Disable(flags) => apply(flags, EncryptionChange::Disable).await?,
            Self::Status(flags) => ClusterAdminAccess::from(flags).encryption_status().await?,
        };

        Progress::new().say(&describe(&status));
        Ok(())
    }
}

async fn apply(flags: AdminFlags, change: EncryptionChange) -> Result<EncryptionStatus, Failure> {
    change_encryption(&ClusterAdminAccess::from(flags), change, Progress::new()).await
}

fn describe(status: &EncryptionStatus) -> String {
    let mut text = match &status.active_key {
        Some(key) => format!("Secrets are encrypted with {key}"),
        None => "Secrets are not encrypted".to_owned(),
    };

    if status.is_unfinished {
        text += "\nthe last change is unfinished: run its command again";
    }
    if !status.not_loaded_by.is_empty() {
        text += &format!("\nnot loaded yet by {}", status.not_loaded_by.join(", "));
    }
    text
}
