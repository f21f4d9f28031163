//! The directories that hold a machine's local volumes, and keeping a copy of the machine out of its original's.

mod choice;
mod guard;
pub(crate) mod owner;
mod record;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::{DataDirRecord, Origin, is_disk_full};
use kube_cluster_programs::failure::{ErrorKind, ResultExt, about};
use kube_node::VolumeFolders;

use crate::config::{MachineConfig, local_storage};
use owner::{is_data_dir, other_owner, previous_path};
use record::VolumeDirsRecord;

/// Returns the directories outside the data directory. A damaged record is left for the start to report.
pub(crate) fn external(data_dir: &Path) -> BTreeSet<PathBuf> {
    VolumeDirsRecord::read(data_dir).unwrap_or_default().local_storage_paths
}

/// Returns the volumes in all of the machine's directories.
pub(crate) fn volumes_on_disk(data_dir: &Path) -> BTreeSet<PathBuf> {
    let is_data = |name: &str| !name.starts_with('.') && name != "lost+found";
    let mut volumes = entries(&local_storage::default_path(data_dir), is_data);

    // Such a directory may also hold a user's files, or the volumes of k3s.
    for dir in external(data_dir) {
        volumes.extend(entries(&dir, is_generated));
    }
    volumes
}

/// Whether a volume has a name of the form `pvc-UID`.
fn is_generated(name: &str) -> bool {
    name.strip_prefix("pvc-").is_some_and(|uid| uid.len() == uuid::fmt::Hyphenated::LENGTH)
}

/// Returns the volumes in `dir`, or none if it cannot be read.
fn entries(dir: &Path, is_volume: fn(&str) -> bool) -> BTreeSet<PathBuf> {
    let Ok(entries) = dir.read_dir() else { return BTreeSet::new() };
    entries
        .flatten()
        .filter(|entry| is_volume(&entry.file_name().to_string_lossy()))
        .map(|entry| entry.path())
        .collect()
}

/// Describes the volumes whose PersistentVolumes name data that is not this machine's.
pub(crate) fn conflicts(data_dir: &Path) -> Vec<String> {
    let conflicts = VolumeDirsRecord::read(data_dir).unwrap_or_default().conflicts;
    conflicts.values().filter(|conflict| conflict.persists()).map(ToString::to_string).collect()
}

/// Describes the machine's directories that belong to another data directory.
pub(crate) fn shared(data_dir: &Path) -> Vec<String> {
    external(data_dir).iter().filter_map(|dir| describe_sharing(dir, data_dir)).collect()
}

fn describe_sharing(dir: &Path, data_dir: &Path) -> Option<String> {
    let owner = other_owner(dir, data_dir)?;
    Some(format!("{} holds the volumes of {}, not of {}", dir.display(), owner.display(), data_dir.display()))
}

/// The directories in which a machine creates and finds its volumes.
#[derive(Clone, Debug)]
pub(crate) struct VolumeDirs {
    data_dir: PathBuf,
    /// The directory for new volumes.
    pub(crate) current: PathBuf,
    /// The other directories that may have volumes: the default one, and those of earlier starts.
    former: BTreeSet<PathBuf>,
}

impl VolumeDirs {
    pub(crate) fn of(config: &MachineConfig) -> Self {
        let data_dir = config.data_dir.clone();
        let default = local_storage::default_path(&data_dir);
        let mut current = config.local_storage_path();
        if current != default && is_former_default(&current, &data_dir) {
            current.clone_from(&default);
        }

        let mut former = external(&data_dir);
        former
            .retain(|dir| other_owner(dir, &data_dir).is_none() || is_still_shared(dir, &current, &data_dir));
        former.insert(default);
        former.remove(&current);

        Self { data_dir, current, former }
    }

    pub(crate) fn folders(&self) -> VolumeFolders {
        let folders = VolumeFolders::new(&self.current).with_former_dirs(self.former.clone());
        kube_node::internal::with_volume_guard(folders, Arc::new(self.clone()))
    }

    /// Creates and records the current directory at its first use, which must precede its first volume. Refuses one
    /// that belongs to another data directory, and forgets such former ones.
    pub(crate) fn prepare(&self) -> Result<(), Failure> {
        let data_dir = &self.data_dir;
        let recorded = VolumeDirsRecord::read(data_dir).map_err(|error| {
            format!("{error}; delete it, and start once with each --local-storage-path that has volumes")
        })?;
        let recorded = recorded.local_storage_paths;

        let mut own: BTreeSet<PathBuf> = self.all().cloned().collect();
        own.remove(&local_storage::default_path(data_dir));
        if own.contains(&self.current) {
            self.prepare_external(&recorded)?;
        }

        // A volume that has been copied out of a forgotten directory is the one to use.
        for dir in recorded.difference(&own) {
            DataDirRecord::update(data_dir, |record| record.history.add(dir))?;
        }

        let saved = VolumeDirsRecord::update(data_dir, |record| {
            record.local_storage_paths.clone_from(&own);
            record.conflicts.clear();
        });
        match saved {
            // The record has all the directories already, so a full disk need not prevent the start.
            Err(error) if is_disk_full(&error) && own == recorded => {}
            saved => saved?,
        }

        for dir in own.iter().filter(|dir| other_owner(dir, data_dir).is_none()) {
            // A known directory that is empty may be the mount point of a missing disk.
            if !recorded.contains(dir) || owner::is_marked(dir) || !entries(dir, is_generated).is_empty() {
                owner::mark(dir, data_dir);
            }
        }
        Ok(())
    }

    /// Checks a current directory other than the default, and creates it unless it is among the `recorded` ones.
    fn prepare_external(&self, recorded: &BTreeSet<PathBuf>) -> Result<(), Failure> {
        let dir = &self.current;
        let flag = format!("--local-storage-path {}", dir.display());

        // A machine that has shared the directory under an earlier release goes on using it.
        if let Some(sharing) = describe_sharing(dir, &self.data_dir)
            && !(recorded.contains(dir) && is_upgraded_in_place(&self.data_dir))
        {
            return Err(ErrorKind::InvalidConfig.because(format!(
                "--local-storage-path: {sharing}: copy them to a new directory and pass that, or move the other \
                 data directory away"
            )));
        }

        if recorded.contains(dir) {
            // Creating it again would put new volumes where a later mount hides them.
            let missing = |error| format!("{flag}: {error}; mount its disk, or create the directory again");
            return dir.read_dir().map(drop).map_err(missing).with_kind(ErrorKind::DataLoss);
        }

        let failed = |error| about(&flag, &error);
        DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed)?;
        // A directory that existed may not be writable.
        tempfile::tempfile_in(dir).map_err(failed)?;
        local_storage::check(&dir.canonicalize()?, &self.data_dir.canonicalize()?)
            .with_kind(ErrorKind::InvalidConfig)
    }

    fn all(&self) -> impl Iterator<Item = &PathBuf> {
        std::iter::once(&self.current).chain(&self.former)
    }
}

/// Whether a configured path spells out the default directory, as it was before a move or a copy. Volumes that a
/// move has left behind are used where they are.
fn is_former_default(dir: &Path, data_dir: &Path) -> bool {
    let Some(former) = local_storage::data_dir_of(dir) else { return false };
    let history = DataDirRecord::read(data_dir).unwrap_or_default().history;

    let is_former = history.contains(former) || previous_path(data_dir).as_deref() == Some(former);
    if !is_former {
        return false;
    }

    // After a copy, the original is still there.
    if is_data_dir(former) {
        return true;
    }
    // After a move, the path is gone. A recorded one may instead be on a disk that is not mounted.
    !dir.exists() && !external(data_dir).contains(dir)
}

/// Whether the machine goes on using another's directory, as it did with an earlier release. It does until one of
/// those volumes is copied to its `current` directory.
fn is_still_shared(dir: &Path, current: &Path, data_dir: &Path) -> bool {
    let is_copied = |volume: &PathBuf| volume.file_name().is_some_and(|name| current.join(name).exists());
    let volumes = entries(dir, is_generated);
    is_upgraded_in_place(data_dir) && !volumes.is_empty() && !volumes.iter().any(is_copied)
}

fn is_upgraded_in_place(data_dir: &Path) -> bool {
    DataDirRecord::read(data_dir).unwrap_or_default().history.origin == Origin::UpgradeInPlace
}
