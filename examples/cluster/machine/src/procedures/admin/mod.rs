//! Administrative operations on a machine's data directory or its running cluster.

mod adopt;
mod certificate;
mod config;
mod encryption;
mod prepare;
pub(crate) mod status;
mod token;
mod user;
pub(crate) mod volume;

pub use adopt::adopt_cluster;
pub use certificate::{certificates, rotate_certificates};
pub(crate) use config::effective_config;
pub use config::{EffectiveSetting, SettingSource, earlier_node_name, effective_settings, validate_config};
pub use encryption::{EncryptionChange, EncryptionStatus, change_encryption};
pub use prepare::{PreparedInstall, UnattendedInstall, is_only_prepared};
pub use status::{MachineStatus, NodeCondition, StatusReport};
pub use token::{ClusterAdminAccess, IssuedToken, JoinRole, TokenInfo, format_token};
pub use user::UserKubeconfig;
pub use volume::{VolumeInfo, VolumeMove, VolumeSelection};
