//! Replaces all files of a volume atomically, like upstream's `AtomicWriter`. The files live in a timestamped
//! directory, the `..data` symlink points to it, and the user-visible paths are symlinks through `..data`.
//!
//! Renaming the symlink is the commit point, so a reader that has opened the directory sees either the old or
//! the new files, never a mix. Existing volume contents are compared and replaced, never trusted, because
//! containers started by an earlier kubelet could have written there.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    io,
    os::unix::ffi::OsStrExt,
    path::{Component, Path, PathBuf},
};

use jiff::Timestamp;
use kube_node_host::safe_dir::{FileModeAndOwner, SafeDir};
use kube_node_host::sys;
use rustix::fs::fstat;

use crate::{Error, Result};

/// The content, mode and owner of a file in a volume.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct FileProjection {
    pub(crate) data: Vec<u8>,
    pub(crate) mode: u32,
    /// The owner's UID, if it differs from the kubelet's.
    pub(crate) owner: Option<u32>,
}

/// The files of a volume, by relative path.
pub(crate) type VolumePayload = BTreeMap<PathBuf, FileProjection>;

const DATA_LINK: &str = "..data";
/// The highest number that is appended to the name of a timestamped directory to make it unique.
const MAX_SUFFIX: u32 = 100;
/// The minimum mode bits of a file when the pod has an `fsGroup`, as upstream.
const FS_GROUP_FILE_MODE: u32 = 0o440;
/// The minimum mode bits of a directory when the pod has an `fsGroup`, including setgid so that new files
/// inherit the group.
const FS_GROUP_DIR_MODE: u32 = 0o2550;

/// Writes the payload, and returns `false` if it was already up to date. New files belong to `group`, and
/// `now` names the timestamped directory.
pub(crate) fn write(
    target: &Path,
    payload: &VolumePayload,
    group: Option<u32>,
    now: Timestamp,
) -> Result<bool> {
    for path in payload.keys() {
        check_path(path)?;
    }
    let writer = AtomicWriter { payload, group };
    writer.write(target, now).map_err(Error::io(format!("write {}", target.display())))
}

fn check_path(path: &Path) -> Result<()> {
    // Names that start with two dots belong to the writer itself.
    let is_reserved = path.to_str().is_none_or(|text| text.starts_with(".."));
    let stays_inside = path.components().all(|part| matches!(part, Component::Normal(_)));
    if path.is_empty() || is_reserved || !stays_inside {
        return Err(Error::Invalid(format!("invalid path in volume: {}", path.display())));
    }
    Ok(())
}

/// Writes the desired files of a volume.
struct AtomicWriter<'a> {
    payload: &'a VolumePayload,
    group: Option<u32>,
}

impl AtomicWriter<'_> {
    fn write(&self, target: &Path, now: Timestamp) -> io::Result<bool> {
        let volume = SafeDir::open(target)?;
        let up_to_date =
            current_data_dir(&volume).filter(|(_, dir)| self.matches_dir(dir)).map(|(name, _)| name);
        let is_new = up_to_date.is_none();
        let name = match up_to_date {
            Some(name) => name,
            None => self.replace(&volume, now)?,
        };
        // Create the user-visible symlinks even if no file changed, because a previous kubelet may have
        // crashed halfway.
        self.create_visible_links(&volume)?;
        self.remove_stale(&volume, &name);
        Ok(is_new)
    }

    fn file_access(&self, file: &FileProjection) -> FileModeAndOwner {
        let group_bits = if self.group.is_some() { FS_GROUP_FILE_MODE } else { 0 };
        FileModeAndOwner { mode: file.mode | group_bits, owner: file.owner, group: self.group }
    }

    /// Returns the directories that contain the payload's files, parents first.
    fn dirs(&self) -> BTreeSet<&Path> {
        let parents = self.payload.keys().flat_map(|path| path.ancestors().skip(1));
        parents.chain([Path::new("")]).collect()
    }

    /// Returns the user-visible names at the top level of the volume.
    fn top_level_names(&self) -> BTreeSet<&OsStr> {
        self.payload.keys().filter_map(|path| path.iter().next()).collect()
    }

    /// Returns whether a directory contains exactly the payload's files.
    fn matches_dir(&self, dir: &SafeDir) -> bool {
        // A directory that cannot be listed is replaced like one that differs.
        self.payload.iter().all(|(path, file)| self.matches_file(dir, path, file))
            && self.has_only_expected_entries(dir).unwrap_or(false)
    }

    fn has_only_expected_entries(&self, dir: &SafeDir) -> io::Result<bool> {
        let dirs = self.dirs();
        for parent in &dirs {
            let names = dir.open_dir(parent)?.entry_names()?;
            for name in names {
                let path = parent.join(name?);
                if !self.payload.contains_key(&path) && !dirs.contains(path.as_path()) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    fn matches_file(&self, dir: &SafeDir, path: &Path, file: &FileProjection) -> bool {
        let mode = dir.open_path(path).and_then(|found| Ok(sys::mode(fstat(&found)?.st_mode) & 0o7777));
        mode.is_ok_and(|mode| mode == self.file_access(file).mode)
            && dir.read(path, file.data.len()).is_ok_and(|data| data.as_ref() == Some(&file.data))
    }

    /// Writes the files into a new timestamped directory, points `..data` at it, and returns its name.
    fn replace(&self, volume: &SafeDir, now: Timestamp) -> io::Result<OsString> {
        let group_bits = if self.group.is_some() { FS_GROUP_DIR_MODE } else { 0 };
        let access = FileModeAndOwner { mode: 0o755 | group_bits, owner: None, group: self.group };
        let (name, new_dir) = create_timestamped_dir(volume, now, access)?;

        let committed = self.write_payload(&new_dir, access).and_then(|()| set_data_link(volume, &name));
        if let Err(error) = committed {
            // Remove the partial directory, because the write may have failed for lack of space. Any
            // leftovers are removed by the next update.
            let _ = volume.remove(&name);
            return Err(error);
        }
        Ok(name)
    }

    fn write_payload(&self, new_dir: &SafeDir, access: FileModeAndOwner) -> io::Result<()> {
        for dir in self.dirs().into_iter().filter(|path| !path.is_empty()) {
            new_dir.create_dir(dir, access)?;
        }
        for (path, file) in self.payload {
            new_dir.create_file(path, &file.data, self.file_access(file))?;
        }
        Ok(())
    }

    /// Creates the user-visible symlinks.
    fn create_visible_links(&self, volume: &SafeDir) -> io::Result<()> {
        for top in self.top_level_names() {
            let link_target = Path::new(DATA_LINK).join(top);
            if volume.read_link(top).as_ref() == Some(&link_target) {
                continue;
            }
            match volume.replace_symlink(top, &link_target) {
                // The symlink cannot be created because a container has another volume mounted at its path.
                Err(error) if error.kind() == io::ErrorKind::IsADirectory => {}
                set => set?,
            }
        }
        Ok(())
    }

    /// Removes the symlinks of deleted files, and all timestamped directories but the current one. Anything
    /// that cannot be removed is deleted with the pod.
    fn remove_stale(&self, volume: &SafeDir, current: &OsStr) {
        let top_level = self.top_level_names();
        let Ok(names) = volume.entry_names() else { return };
        for name in names.flatten() {
            let name = name.as_os_str();
            let is_stale = if name.as_bytes().starts_with(b"..") {
                name != DATA_LINK && name != current
            } else {
                !top_level.contains(name)
                    && volume.read_link(name).is_some_and(|to| to.starts_with(DATA_LINK))
            };

            if is_stale && let Err(error) = volume.remove(name) {
                tracing::debug!(?name, %error, "failed to remove a volume's old files");
            }
        }
    }
}

/// Points `..data` at a timestamped directory, which commits the update.
fn set_data_link(volume: &SafeDir, dir_name: &OsStr) -> io::Result<()> {
    let link = OsStr::new(DATA_LINK);
    // Something else may have the link's name, and renaming a symlink cannot replace a directory.
    if volume.read_link(link).is_none() {
        volume.remove(link)?;
    }
    volume.replace_symlink(link, Path::new(dir_name))
}

/// Returns the directory that `..data` points to, if it is a timestamped directory inside the volume.
fn current_data_dir(volume: &SafeDir) -> Option<(OsString, SafeDir)> {
    let target = volume.read_link(OsStr::new(DATA_LINK))?;
    let mut parts = target.components();
    let (Some(Component::Normal(name)), None) = (parts.next(), parts.next()) else { return None };
    if !name.as_bytes().starts_with(b"..") {
        return None;
    }
    Some((name.to_owned(), volume.open_dir(Path::new(name)).ok()?))
}

/// Creates a timestamped directory, and adds a numeric suffix if the name is taken.
fn create_timestamped_dir(
    volume: &SafeDir,
    now: Timestamp,
    access: FileModeAndOwner,
) -> io::Result<(OsString, SafeDir)> {
    let time = now.strftime("..%Y_%m_%d_%H_%M_%S.%N").to_string();
    let mut suffix = 0;
    loop {
        let name = OsString::from(if suffix == 0 { time.clone() } else { format!("{time}_{suffix}") });
        match volume.create_dir(Path::new(&name), access) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && suffix < MAX_SUFFIX => suffix += 1,
            created => return created.map(|dir| (name, dir)),
        }
    }
}
