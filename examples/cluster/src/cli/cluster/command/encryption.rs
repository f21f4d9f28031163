//! The `cluster encryption` subcommands, which manage encryption of Secrets at rest.

use clap::Subcommand;
use kube_cluster_compose::Failure;
use kube_cluster_machine::admin::{self, EncryptionAction};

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
        let (action, administrator) = match self {
            Self::Enable(flags) => (EncryptionAction::Enable, flags),
            Self::Rotate(flags) => (EncryptionAction::Rotate, flags),
            Self::Disable(flags) => (EncryptionAction::Disable, flags),
            Self::Status(flags) => (EncryptionAction::Status, flags),
        };
        admin::encryption(&administrator.into(), action).await
    }
}
