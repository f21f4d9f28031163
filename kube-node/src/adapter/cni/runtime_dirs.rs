//! Discovers the directories in which a CRI runtime looks for CNI plugins and their configuration.

use std::path::{Path, PathBuf};

use cri_client::v1;
use serde_json::Value;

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
        let config: Value = serde_json::from_str(config).unwrap_or_default();
        let cni = &config["cni"];

        // containerd 2.1 and later report a list, `binDirs`, instead of the single `binDir`.
        let mut bin_dirs = Vec::new();
        if let Some(dirs) = cni["binDirs"].as_array() {
            bin_dirs.extend(dirs.iter().filter_map(non_empty_path));
        }
        if let Some(dir) = non_empty_path(&cni["binDir"]) {
            bin_dirs.push(dir);
        }

        Self {
            conf_dir: non_empty_path(&cni["confDir"]),
            bin_dirs,
            has_template: non_empty_path(&cni["confTemplate"]).is_some(),
        }
    }
}

fn non_empty_path(value: &Value) -> Option<PathBuf> {
    value.as_str().filter(|text| !text.is_empty()).map(PathBuf::from)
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
