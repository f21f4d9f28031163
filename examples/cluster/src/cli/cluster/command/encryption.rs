//! `cluster encryption`.

use clap::Subcommand;
use kube_cluster_compose::Failure;
use kube_cluster_machine::admin::{self, EncryptionAction};

use super::token::Administrator;

#[derive(Subcommand, Debug)]
pub(super) enum EncryptionCommand {
    /// Encrypt all Secrets, and those written from now on.
    Enable(Administrator),
    /// Encrypt all Secrets with a new key.
    Rotate(Administrator),
    /// Store all Secrets unencrypted again.
    Disable(Administrator),
    /// Show the active key, and the control plane nodes that lack it.
    Status(Administrator),
}

impl EncryptionCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let (action, administrator) = match self {
            Self::Enable(of) => (EncryptionAction::Enable, of),
            Self::Rotate(of) => (EncryptionAction::Rotate, of),
            Self::Disable(of) => (EncryptionAction::Disable, of),
            Self::Status(of) => (EncryptionAction::Status, of),
        };
        admin::encryption(&administrator.into(), action).await
    }
}
