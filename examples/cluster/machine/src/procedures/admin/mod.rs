//! Administrative commands that operate on a machine's data directory. Those that return `()` print their
//! results. Those that fail with [`Error`](crate::Error) never print.
//!
//! | subject | for a program | prints what `cluster` prints |
//! |---|---|---|
//! | status | [`StatusReport::read`] | [`status_as`] |
//! | backups | [`take_backup_with`], [`backup_files`] | [`list_backups`] |
//! | tokens | [`ClusterAdminAccess::issue_token`], [`tokens`](ClusterAdminAccess::tokens), [`revoke_token`](ClusterAdminAccess::revoke_token) | [`create_token`](ClusterAdminAccess::create_token), [`list_tokens`](ClusterAdminAccess::list_tokens) |

mod adopt;
mod backup;
mod certificate;
mod config;
mod encryption;
mod prepare;
pub(crate) mod status;
mod token;
mod user;
pub(crate) mod volume;

pub use crate::components::health::facts::{MemberFacts, MemberState, StoreFacts};
pub use crate::procedures::rollout::{RolloutState, RolloutStatus};
pub use adopt::adopt_cluster;
#[doc(hidden)]
pub use backup::take_and_upload;
pub use backup::{BackupFiles, TakenBackup, backup_files, list_backups, take_backup_with};
pub use certificate::{check_certificates, rotate_certificates};
pub(crate) use config::effective_config;
pub use config::{EffectiveSetting, SettingSource, earlier_node_name, effective_settings, validate_config};
pub use encryption::{EncryptionAction, encryption};
pub use prepare::{PreparedInstall, UnattendedInstall, is_only_prepared};
pub use status::{
    BackupStatus, CertificateStatus, KubeletState, MachineStatus, NodeCondition, ProcessState, ProcessStatus,
    StatusFormat, StatusReport, StoreFilesStatus, status_as,
};
pub use token::{ClusterAdminAccess, IssuedToken, JoinRole, TokenInfo, TokenOutputFormat};
pub use user::UserKubeconfig;
pub use volume::{VolumeInfo, VolumeMove, VolumeSelection};
