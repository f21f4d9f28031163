//! The items that only the command line of `kube-cluster` needs. They are no API.

use kube_cluster_compose::Failure;

pub use crate::components::health::set_build;
use crate::config::MachineConfig;
pub use crate::entry::main_with;
pub use crate::host::executable::allow_upgrades;
pub use crate::host::neighbors::refuse_copy_of_running;
pub use crate::named::clusters::{cached_layers, prune_layers};
pub use crate::named::context::check_context;
pub use crate::named::kind_config::KindConfig;
pub use crate::named::layer_cache::CachedLayer;
pub use crate::procedures::admin::{
    EffectiveSetting, EncryptionChange, PreparedInstall, SettingSource, UnattendedInstall, UserKubeconfig,
    VolumeMove, VolumeSelection, change_encryption, earlier_node_name, effective_settings, format_token,
    is_only_prepared,
};
pub use crate::procedures::doctor::{DoctorOptions, diagnose, write_bundle};
pub use crate::procedures::report::Reporter;
pub use crate::procedures::{NamespaceSource, RolloutAction, RolloutProcedure};
pub use crate::state::joined::saved_log_flags;
pub use crate::state::rollout::rejected_settings;

/// Checks a configuration as a start does, which accepts some invalid values on a machine that has run.
pub fn check_for_start(config: &MachineConfig) -> Result<(), Failure> {
    config.for_start().map(drop)
}

/// Parsers for individual configuration values. Their errors describe the expected format.
pub mod parse {
    pub use crate::config::domain::parse as cluster_domain;
    pub use crate::config::labels::{label, taint};
    pub use crate::config::maintenance::parse_s3_url as s3_url;
    pub use crate::config::node_name::parse as node_name;
    pub use crate::config::store_quota::parse as store_quota;
    pub use crate::config::validation::{check_backup_interval, check_ip_range, parse_san as san};
}

/// The procedures with the caller's reporter, which shows their steps as they happen.
pub mod perform {
    use kube_cluster_compose::Failure;

    use super::Reporter;
    pub use crate::procedures::clean::{force_clean, perform_clean as clean};
    use crate::procedures::{
        Backup, CaRotationPhase, CaRotationProcedure, LeaveProcedure, QuorumRecoveryProcedure, Restore,
        UninstallProcedure, UpgradeProcedure, VersionUpgradeProcedure,
    };

    pub async fn backup(procedure: Backup, reporter: &Reporter) -> Result<(), Failure> {
        procedure.perform(&reporter.progress).await.map(drop)
    }

    /// A dry run that would be refused reports that, and succeeds.
    pub async fn restore(procedure: Restore, reporter: &Reporter) -> Result<(), Failure> {
        procedure.perform(reporter).await.map(drop)
    }

    pub async fn recover(procedure: QuorumRecoveryProcedure, reporter: &Reporter) -> Result<(), Failure> {
        procedure.perform(reporter).await
    }

    pub async fn raise_version(
        procedure: VersionUpgradeProcedure,
        reporter: &Reporter,
    ) -> Result<(), Failure> {
        procedure.perform(reporter).await
    }

    pub async fn upgrade(procedure: UpgradeProcedure, reporter: &Reporter) -> Result<(), Failure> {
        procedure.perform(reporter).await
    }

    pub async fn rotate_ca(
        procedure: &CaRotationProcedure,
        phase: CaRotationPhase,
        reporter: &Reporter,
    ) -> Result<(), Failure> {
        procedure.perform(phase, reporter).await
    }

    /// `remove_service` keeps a service manager from starting the machine again.
    pub async fn leave(
        procedure: LeaveProcedure,
        remove_service: impl AsyncFn() -> Result<(), Failure>,
        reporter: &Reporter,
    ) -> Result<(), Failure> {
        procedure.perform(remove_service, reporter).await
    }

    /// Uninstalls if `confirm` accepts a description of what will be lost.
    pub async fn uninstall(
        procedure: UninstallProcedure,
        confirm: impl AsyncFnOnce(String) -> Result<(), Failure>,
        remove_service: impl AsyncFn() -> Result<(), Failure>,
        reporter: &Reporter,
    ) -> Result<(), Failure> {
        procedure.perform(confirm, remove_service, reporter).await
    }
}
