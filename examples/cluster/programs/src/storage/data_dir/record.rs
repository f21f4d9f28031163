//! The file that identifies a data directory.

use std::collections::BTreeSet;
use std::path::Path;

use kube_cluster_compose::Failure;
use serde::{Deserialize, Serialize};

use super::PathHistory;
use super::layout::RECORD_FILE;
use crate::storage::json_file;

/// The content of `data-dir.json`. It is not part of `state.json`, which earlier releases rewrite without the
/// fields that they do not know, and which users delete to start with an empty store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct DataDirRecord {
    /// A random identity, which copies share with their original.
    #[serde(rename = "dataDirId")]
    pub id: String,
    /// The canonical path at the last start.
    pub path: String,
    /// The paths of the earlier starts.
    #[serde(default)]
    pub history: PathHistory,
    /// The container runtime of the last start, as a value of `--runtime`.
    pub runtime: Option<String>,
    /// The real pods and sandboxes whose files were left at the last simulated start. Any others show that an earlier
    /// release, which ignores this record, has run real containers since.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub leftover_pods: BTreeSet<String>,
    /// The kind of store of the last start.
    pub store: Option<String>,
    /// The entries that the cluster has created, and deletes whatever they contain.
    pub(super) created: BTreeSet<String>,
    /// The paths that look like the cluster's but predate its first start. They are never deleted.
    pub(super) preexisting: BTreeSet<String>,
}

impl DataDirRecord {
    /// Reads the record. A damaged one counts as missing, so the directory is then judged by its content.
    pub fn read(dir: &Path) -> Option<Self> {
        json_file::read(&dir.join(RECORD_FILE)).ok().flatten()
    }

    /// Changes the record, if there is one. Writes nothing if it stays the same.
    pub fn update(dir: &Path, change: impl FnOnce(&mut Self)) -> Result<(), Failure> {
        let Some(stored) = Self::read(dir) else { return Ok(()) };
        let mut record = stored.clone();
        change(&mut record);

        if record == stored { Ok(()) } else { record.write(dir) }
    }

    /// Records the directory's path, also in the form in which it was given.
    pub(super) fn set_path(&mut self, dir: &Path) -> std::io::Result<()> {
        let canonical = dir.canonicalize()?;
        self.history.add(&canonical);
        self.history.add(&std::path::absolute(dir)?);

        let last = std::mem::replace(&mut self.path, canonical.to_string_lossy().into_owned());
        if !last.is_empty() && last != self.path {
            self.history.previous = Some(last);
            self.history.mark_relocated();
        }
        Ok(())
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), Failure> {
        json_file::write(&dir.join(RECORD_FILE), self)
    }
}
