//! Keeps deleted local volumes for a while, so that a deletion can be undone.
//!
//! Each directory of volumes has its own trash, so that a volume gets there and back with one rename:
//!
//! ```text
//! .kube-trash/MILLISECONDS-VOLUME/data           the volume's directory or image
//! .kube-trash/MILLISECONDS-VOLUME/record.json    the provisioner's description of it
//! .kube-trash/CAUSE.MILLISECONDS-VOLUME/         an entry that is being erased, or is not reported yet
//! ```
//!
//! All functions block. They take no lock, because each change of state is a rename that only one caller can win.

mod entry;
#[cfg(test)]
mod tests;

use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use jiff::{SignedDuration, Timestamp};
use kube_node_host::usage::DirUsage;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{VolumeFolders, VolumeGuard, manager::io};
use crate::{
    Error, Result,
    host::availability::{Availability, disk_availability},
};
pub(crate) use entry::EraseCause;
use entry::TrashEntry;

/// The trash's name without its leading dot. A volume of this name would use the trash as its temporary directory.
pub(super) const RESERVED_NAME: &str = "kube-trash";
/// How long a deleted volume is kept.
pub const TRASH_RETENTION: SignedDuration = SignedDuration::from_hours(3 * 24);
/// The number of volumes that a directory keeps, which bounds the cost of listing them.
const MAX_VOLUMES: usize = 10_000;

/// A deleted volume whose data is still on its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TrashedVolume {
    /// The volume's name.
    pub name: String,
    /// The path that the volume had, and gets again when it is restored.
    pub path: PathBuf,
    /// The path of its data in the trash.
    pub data: PathBuf,
    /// The time of the deletion.
    pub deleted_at: Timestamp,
    /// The time at which it is erased, unless the disk runs short before.
    pub expires_at: Timestamp,
    /// The description that was given at the deletion. It is null if there was none, or it cannot be read.
    pub record: Value,
}

/// A volume that has been erased from the trash.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ErasedVolume {
    pub(crate) name: String,
    pub(crate) cause: EraseCause,
}

/// The trash of all of a node's volume directories.
#[derive(Clone, Debug)]
pub(crate) struct Trash {
    volume_dirs: Vec<PathBuf>,
    guard: Option<Arc<dyn VolumeGuard>>,
}

impl Trash {
    pub(crate) fn of(folders: &VolumeFolders) -> Self {
        Self { volume_dirs: folders.dirs().cloned().collect(), guard: folders.guard.clone() }
    }

    /// Returns the trash of each directory, so that one broken disk need not hold up the others. Does not block.
    pub(crate) fn split(&self) -> Vec<Self> {
        self.volume_dirs.iter().map(|dir| Self { volume_dirs: vec![dir.clone()], ..self.clone() }).collect()
    }

    pub(crate) fn join(mut self, other: Self) -> Self {
        self.volume_dirs.extend(other.volume_dirs);
        self
    }

    /// Returns the part of the trash that is on the disk with this free space and capacity.
    pub(crate) fn on_disk(mut self, disk: Availability) -> Self {
        self.volume_dirs.retain(|dir| disk_availability(dir).bytes.is_same_filesystem(disk));
        self
    }

    pub(crate) fn volume_dirs(&self) -> &[PathBuf] {
        &self.volume_dirs
    }

    pub(crate) fn is_empty(&self) -> Result<bool> {
        Ok(self.entries()?.is_empty())
    }

    /// Moves the volume at `path` into the trash beside it. On a full disk, older volumes make room for its record.
    pub(super) fn add(&self, path: &Path, record: &Value, now: Timestamp) -> Result<Added> {
        let same_disk = self.clone().on_disk(disk_availability(path).bytes);
        let entry = TrashEntry::for_volume(path, now);
        if entry.has_data() {
            return Err(Error::Conflict(format!("{} exists already", entry.data().display())));
        }

        loop {
            let Err(error) = entry.fill(path, record) else { return Ok(Added::Kept) };
            if !entry.has_data() {
                entry.remove()?;
            }

            if entry.has_data() || !is_out_of_space(&error) {
                return Err(io("set aside", path)(error));
            }
            if !same_disk.erase_oldest(DirUsage { bytes: 1, files: 1 })? {
                return Ok(Added::NoSpace);
            }
        }
    }

    /// Returns the volumes that can be restored, oldest first.
    pub(super) fn list(&self) -> Result<Vec<TrashedVolume>> {
        let mut volumes = Vec::new();
        for entry in self.kept()? {
            // A crash may have come between the record and the data.
            if entry.has_data() {
                volumes.push(TrashedVolume {
                    path: entry.volume_path(),
                    data: entry.data(),
                    deleted_at: entry.deleted_at,
                    expires_at: expiry_of(&entry),
                    record: entry.read_record(),
                    name: entry.name,
                });
            }
        }
        Ok(volumes)
    }

    /// Returns the path to which [`restore`](Self::restore) moves a volume.
    pub(super) fn original_path(&self, name: &str) -> Result<PathBuf> {
        Ok(self.newest(name)?.volume_path())
    }

    /// Moves a volume back. The caller makes sure that no volume of that name exists.
    pub(super) fn restore(&self, name: &str) -> Result<()> {
        let entry = self.newest(name)?;
        let path = entry.volume_path();
        rename_durably(&entry.data(), &path).map_err(io("restore", &path))?;

        if let Err(error) = entry.remove() {
            tracing::debug!(volume = name, %error, "leaving the record of a restored volume to expire");
        }
        Ok(())
    }

    /// Erases every copy of a volume.
    pub(super) fn purge(&self, name: &str) -> Result<()> {
        self.newest(name)?;
        for entry in self.kept()? {
            if entry.name == name {
                entry.erase(EraseCause::Purged)?;
            }
        }
        Ok(())
    }

    /// Erases the volumes whose time is up, and the oldest ones beyond the limit.
    pub(crate) fn erase_expired(&self, now: Timestamp) -> Result<()> {
        let entries = self.kept()?;
        let excess = entries.len().saturating_sub(MAX_VOLUMES);

        for (index, entry) in entries.into_iter().enumerate() {
            if expiry_of(&entry) <= now {
                erase_or_warn(entry, EraseCause::Expired);
            } else if index < excess {
                erase_or_warn(entry, EraseCause::TooMany);
            }
        }
        Ok(())
    }

    /// Erases the oldest volumes, until they add up to `shortage` or none is left. Returns whether any was erased.
    pub(crate) fn erase_oldest(&self, shortage: DirUsage) -> Result<bool> {
        let mut has_erased = false;
        for entry in self.oldest_that_free(shortage)?.entries {
            has_erased |= erase_or_warn(entry, EraseCause::DiskShort);
        }
        Ok(has_erased)
    }

    /// Erases the oldest volumes on the disk of `path`, so that `bytes` more fit there. Erases none if they would still
    /// not fit, since anybody can claim a petabyte.
    pub(super) fn make_room(self, path: &Path, bytes: u64) -> Result<()> {
        let disk = disk_availability(path).bytes;
        let shortage = DirUsage { bytes: bytes.saturating_sub(disk.available), files: 0 };
        if shortage.bytes == 0 {
            return Ok(());
        }

        let selection = self.on_disk(disk).oldest_that_free(shortage)?;
        if selection.is_enough {
            for entry in selection.entries {
                erase_or_warn(entry, EraseCause::DiskShort);
            }
        }
        Ok(())
    }

    /// Completes every erasure, also one that a crash has interrupted. Returns each erased volume once.
    pub(crate) fn take_erased(&self) -> Result<Vec<ErasedVolume>> {
        let mut erased = Vec::new();
        for entry in self.entries()? {
            let Some(cause) = entry.erased else { continue };
            match entry.remove() {
                Ok(()) => erased.push(ErasedVolume { name: entry.name, cause }),
                Err(error) => tracing::warn!(volume = entry.name, %error, "failed to erase a deleted volume"),
            }
        }
        Ok(erased)
    }

    fn oldest_that_free(&self, shortage: DirUsage) -> Result<Selection> {
        let mut entries = Vec::new();
        let mut freed = DirUsage::default();
        let mut candidates = self.kept()?.into_iter();

        while freed.bytes < shortage.bytes || freed.files < shortage.files {
            let Some(entry) = candidates.next() else { return Ok(Selection { entries, is_enough: false }) };
            freed = freed + entry.usage();
            entries.push(entry);
        }
        Ok(Selection { entries, is_enough: true })
    }

    fn newest(&self, name: &str) -> Result<TrashEntry> {
        let newest = self.kept()?.into_iter().rfind(|entry| entry.name == name && entry.has_data());
        newest.ok_or_else(|| Error::not_found("deleted volume", name))
    }

    /// Returns the entries that are not being erased, oldest first.
    fn kept(&self) -> Result<Vec<TrashEntry>> {
        let mut entries = self.entries()?;
        entries.retain(|entry| entry.erased.is_none());
        entries.sort_by(|a, b| (a.deleted_at, &a.name).cmp(&(b.deleted_at, &b.name)));
        Ok(entries)
    }

    fn entries(&self) -> Result<Vec<TrashEntry>> {
        let mut entries = Vec::new();
        let mut seen = Vec::new();
        for dir in &self.volume_dirs {
            // Two paths may lead to the same directory.
            let id = dir.metadata().map(|found| (found.dev(), found.ino())).ok();
            if seen.contains(&id) {
                continue;
            }
            seen.push(id);

            let found = TrashEntry::all_in(dir)?;
            if !found.is_empty() && self.guard.as_ref().is_none_or(|guard| guard.owns(dir)) {
                entries.extend(found);
            }
        }
        Ok(entries)
    }
}

/// The outcome of [`Trash::add`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Added {
    Kept,
    /// The disk is full, and the volume is where it was.
    NoSpace,
}

/// The volumes to erase for a shortage.
struct Selection {
    entries: Vec<TrashEntry>,
    is_enough: bool,
}

fn expiry_of(entry: &TrashEntry) -> Timestamp {
    entry.deleted_at.checked_add(TRASH_RETENTION).unwrap_or(Timestamp::MAX)
}

/// Returns whether the volume was erased. One that cannot be must not hold up the others.
fn erase_or_warn(entry: TrashEntry, cause: EraseCause) -> bool {
    let volume = entry.name.clone();
    match entry.erase(cause) {
        Ok(()) => true,
        Err(error) => {
            tracing::warn!(volume, %error, "failed to erase a deleted volume");
            false
        }
    }
}

fn is_out_of_space(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Renames such that a power loss cannot take the rename back, after the API has been told of it.
fn rename_durably(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::rename(from, to)?;
    for dir in [to.parent(), from.parent()].into_iter().flatten() {
        fs::File::open(dir)?.sync_all()?;
    }
    Ok(())
}
