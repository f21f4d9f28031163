//! Operations on a machine from outside its components: membership changes, restore, admin commands and `doctor`.

pub(crate) mod admin;
mod backup;
pub(crate) mod clean;
pub(crate) mod doctor;
pub(crate) mod drain;
pub(crate) mod helper_process;
pub(crate) mod join;
mod kept_data;
pub(crate) mod leave;
mod raise_version;
mod recover;
pub(crate) mod report;
mod restore;
mod rollout;
mod rotate_ca;
mod saved_namespace;
pub(crate) mod termination;
#[cfg(test)]
mod testing;
mod trial_pod;
mod uninstall;

pub use backup::{Backup, TakenBackup};
pub use leave::LeaveProcedure;
pub use raise_version::VersionUpgradeProcedure;
pub use recover::QuorumRecoveryProcedure;
pub use restore::Restore;
pub use rollout::{RolloutAction, RolloutProcedure, UpgradeProcedure};
pub use rotate_ca::{CaRotationPhase, CaRotationProcedure};
pub use saved_namespace::NamespaceSource;
pub use uninstall::UninstallProcedure;
