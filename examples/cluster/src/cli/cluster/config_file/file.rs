//! Locates and reads the config file.

use std::path::{Path, PathBuf};

use clap::ArgMatches;
use clap::parser::ValueSource;
use kube_cluster_machine::{has_joined, internal};
use kube_cluster_programs::host;

use super::document::{self, ConfigEntry};
use super::error::ConfigError;
use super::{CONFIG, DATA_DIR, misnamed};

/// The name of the config file in the data directory. `--config` overrides it.
pub(super) const CONFIG_FILE_NAME: &str = "config.yaml";

/// The configuration file. A missing `config.yaml` has no entries.
pub(crate) struct ConfigFile {
    pub(super) path: PathBuf,
    pub(super) entries: Vec<ConfigEntry>,
    /// Whether the file exists without any text, as a full disk or a failed shell redirection leaves it.
    pub(super) is_empty: bool,
    /// Whether `--config` has named the file.
    is_explicit: bool,
    /// The effective data directory, from the command line, the config file or the default.
    pub(crate) data_dir: PathBuf,
}

impl ConfigFile {
    /// Reads the file given by `--config`, or `config.yaml` in the data directory.
    pub(crate) fn read(matches: &ArgMatches) -> Result<Self, ConfigError> {
        let explicit_file = explicit_path(matches, CONFIG);
        let explicit_dir = explicit_path(matches, "data_dir");
        let data_dir = explicit_dir.cloned().unwrap_or_else(host::default_data_dir);
        let path = explicit_file.cloned().unwrap_or_else(|| data_dir.join(CONFIG_FILE_NAME));

        // A dangling symlink is an error, because the disk that it points to may be missing.
        let is_explicit = explicit_file.is_some();
        if !is_explicit && path.symlink_metadata().is_err() {
            return Ok(Self { path, entries: Vec::new(), is_empty: false, is_explicit, data_dir });
        }

        let text = kube_shared_base::text::read(&path)
            .map_err(|source| ConfigError::Read { path: path.clone(), source })?;
        let entries = document::parse_entries(&text)
            .map_err(|source| ConfigError::Syntax { path: path.clone(), source })?;
        let mut file = Self { path, entries, is_empty: text.trim().is_empty(), is_explicit, data_dir };

        // An invalid directory is reported later, when the entry is converted to an argument.
        if explicit_dir.is_none()
            && let Some(configured) = file.text(DATA_DIR)
            && let Ok(dir) = host::absolute(configured)
        {
            file.data_dir = dir;
        }
        Ok(file)
    }

    /// Returns whether the file names a cluster to join, and the machine has none yet.
    pub(crate) fn requests_join(&self) -> bool {
        self.text("address").is_some() && !has_started(&self.data_dir)
    }

    /// Returns the value of a key, if it is a scalar other than null.
    pub(super) fn text(&self, key: &str) -> Option<&str> {
        self.entries.iter().find(|entry| entry.key == key && !entry.value.is_null())?.value.text()
    }

    /// Returns warnings about files that look like config files but are ignored.
    ///
    /// Fails if such a file is the only configuration before the first start, which stores some settings permanently.
    pub(super) fn check_misnamed_files(&self) -> Result<Vec<String>, ConfigError> {
        let mut warnings = Vec::new();
        if !self.is_explicit
            && let Some(dir) = self.path.parent()
        {
            for misnamed in misnamed::find(dir, "config") {
                if !self.path.exists() && !has_started(dir) {
                    return Err(ConfigError::Misnamed(misnamed));
                }
                warnings.push(misnamed.to_string());
            }

            // The file may name another data directory, which has a config file of its own.
            let other = self.data_dir.join(CONFIG_FILE_NAME);
            if other.exists() && other.canonicalize().ok() != self.path.canonicalize().ok() {
                warnings.push(format!("{} is not read, since {} is", other.display(), self.path.display()));
            }
        }

        for misnamed in misnamed::find(&self.data_dir, "registries") {
            warnings.push(misnamed.to_string());
        }
        Ok(warnings)
    }
}

/// Returns whether a machine has created or joined a cluster with this data directory.
pub(super) fn has_started(data_dir: &Path) -> bool {
    // `cluster prepare` writes the CA before the first start.
    let has_created_cluster = data_dir.join("pki/ca.key").exists() && !internal::is_only_prepared(data_dir);
    has_created_cluster || has_joined(data_dir)
}

/// Returns the value of a path flag, if the command has that flag and it is on the command line.
fn explicit_path<'m>(matches: &'m ArgMatches, id: &str) -> Option<&'m PathBuf> {
    // `value_source` may panic for a flag that the command lacks, so it is asked second.
    match matches.try_get_one(id) {
        Ok(Some(path)) if matches.value_source(id) == Some(ValueSource::CommandLine) => Some(path),
        _ => None,
    }
}
