//! Administrative commands that operate on a machine's data directory from a separate process. They print
//! their results.

mod backup;
mod certificate;
mod config;
mod encryption;
pub(crate) mod status;
mod token;
mod user;

pub use backup::{backup, list_backups};
pub use certificate::{check_certificates, rotate_certificates};
pub use config::{EffectiveSetting, SettingSource, earlier_node_name, effective_settings, validate_config};
pub use encryption::{EncryptionAction, encryption};
pub use status::{StatusFormat, status, status_as};
pub use token::{ClusterAdminAccess, TokenOutputFormat};
pub use user::UserKubeconfig;

#[doc(hidden)]
#[deprecated(note = "renamed to `SettingSource`")]
pub use self::SettingSource as Origin;
