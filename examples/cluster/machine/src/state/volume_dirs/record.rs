//! The `volumes.json` file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const FILE: &str = "volumes.json";
const MAX_CONFLICTS: usize = 64;

/// Serializes the edits of pods that start at the same time.
static EDITING: Mutex<()> = Mutex::new(());

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct VolumeDirsRecord {
    /// Every path other than the default that the machine has used. An empty one is not dropped, because it may be a
    /// disk that is not mounted.
    pub(super) local_storage_paths: BTreeSet<PathBuf>,
    /// The conflicts that have been found since the start, by volume.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) conflicts: BTreeMap<String, VolumeConflict>,
}

/// A volume whose PersistentVolume names data that is not this machine's.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct VolumeConflict {
    /// The path in the PersistentVolume.
    pub(super) recorded: PathBuf,
    /// The path in this machine's directories.
    pub(super) own: PathBuf,
    pub(super) has_own_entry: bool,
}

impl VolumeDirsRecord {
    pub(super) fn read(data_dir: &Path) -> Result<Self, Failure> {
        Ok(json_file::read(&data_dir.join(FILE))?.unwrap_or_default())
    }

    /// Edits the file. Writes nothing if it stays the same.
    pub(super) fn update(data_dir: &Path, edit: impl FnOnce(&mut Self)) -> Result<(), Failure> {
        let _lock = EDITING.lock();
        let stored = Self::read(data_dir)?;
        let mut record = stored.clone();
        edit(&mut record);

        if record == stored { Ok(()) } else { json_file::write(&data_dir.join(FILE), &record) }
    }

    /// Records the beginning or the end of a volume's conflict. Pods do not depend on that.
    pub(super) fn set_conflict(data_dir: &Path, name: &str, conflict: Option<VolumeConflict>) {
        let saved = Self::update(data_dir, |record| {
            record.conflicts.remove(name);
            if let Some(conflict) = conflict
                && record.conflicts.len() < MAX_CONFLICTS
            {
                record.conflicts.insert(name.to_owned(), conflict);
            }
        });

        if let Err(error) = saved {
            tracing::warn!(%error, volume = name, "failed to record whether a volume has two paths");
        }
    }
}

impl VolumeConflict {
    /// Whether neither of the paths has been deleted since.
    pub(super) fn persists(&self) -> bool {
        self.recorded.exists() && (self.own.exists() || !self.has_own_entry)
    }
}

impl fmt::Display for VolumeConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let recorded = self.recorded.display();
        let own = self.own.display();

        if self.has_own_entry {
            write!(
                f,
                "both {recorded}, which the PersistentVolume names, and this machine's {own} hold the volume"
            )
        } else {
            write!(f, "the PersistentVolume names {recorded} of another data directory, instead of {own}")
        }
    }
}
