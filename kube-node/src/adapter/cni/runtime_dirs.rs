//! Discovers the directories in which a CRI runtime looks for CNI plugins and their configuration.

use std::path::{Path, PathBuf};

use cri_client::v1;
use serde::Deserialize;

use crate::{Error, Result};

/// The CNI settings that a CRI runtime reports. containerd reports them; CRI-O does not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RuntimeDirs {
    /// The directory of network configurations.
    pub conf_dir: Option<PathBuf>,
    /// The directories of plugin binaries.
    pub bin_dirs: Vec<PathBuf>,
    /// Whether the runtime writes a configuration itself, from a template.
    pub has_template: bool,
}

impl RuntimeDirs {
    /// Queries the CNI settings of the runtime that listens on `socket`.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if the runtime does not respond.
    pub async fn query(socket: &Path) -> Result<Self> {
        let client =
            cri_client::Client::connect(socket, cri_client::Config::default()).await.map_err(unavailable)?;
        let status = client.status(v1::StatusRequest { verbose: true }).await.map_err(unavailable)?;
        Ok(Self::parse(status.info.get("config").map_or("", String::as_str)))
    }

    /// Parses containerd's configuration. Any other text yields no settings.
    fn parse(config: &str) -> Self {
        let Ok(ContainerdConfig { cni }) = serde_json::from_str(config) else { return Self::default() };

        let mut bin_dirs = cni.bin_dirs.unwrap_or_default();
        if let Some(dir) = cni.bin_dir {
            bin_dirs.push(dir);
        }
        bin_dirs.retain(|dir| !dir.is_empty());

        Self {
            conf_dir: cni.conf_dir.filter(|dir| !dir.is_empty()),
            bin_dirs,
            has_template: cni.conf_template.is_some_and(|template| !template.is_empty()),
        }
    }
}

/// The part of containerd's configuration that concerns CNI.
#[derive(Deserialize)]
struct ContainerdConfig {
    cni: ContainerdCniConfig,
}

/// containerd's CNI settings. An empty path means that the setting is unset.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerdCniConfig {
    /// containerd 2.1 and later report this list instead of the single `binDir`.
    bin_dirs: Option<Vec<PathBuf>>,
    bin_dir: Option<PathBuf>,
    conf_dir: Option<PathBuf>,
    conf_template: Option<PathBuf>,
}

fn unavailable(error: cri_client::Error) -> Error {
    Error::Unavailable { what: "container runtime", reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cni_dirs_are_parsed_from_old_and_new_containerd_config() {
        let old = RuntimeDirs::parse(r#"{"cni": {"binDir": "/b", "confDir": "/c", "confTemplate": "/t"}}"#);
        assert_eq!(
            old,
            RuntimeDirs { conf_dir: Some("/c".into()), bin_dirs: vec!["/b".into()], has_template: true }
        );
        let new = RuntimeDirs::parse(
            r#"{"cni": {"binDir": "", "binDirs": ["/b"], "confDir": "/c", "confTemplate": ""}}"#,
        );
        assert_eq!(new, RuntimeDirs { has_template: false, ..old });
        assert_eq!(RuntimeDirs::parse(""), RuntimeDirs::default());
    }
}
