//! Replaces all files of a volume at once: they live in a directory named by time, `..data` points to it, and what the user sees are links through `..data`.
//!
//! Renaming the link is the moment of the change, so a reader that opened the directory sees the old or the new files, never both. What is
//! found in the volume is compared and replaced, never believed: containers of an earlier kubelet could write there.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    io,
    os::unix::ffi::OsStrExt,
    path::{Component, Path, PathBuf},
};

use jiff::Timestamp;
use kube_node_host::folder::{Access, Folder};
use kube_node_host::sys;
use rustix::fs::fstat;

use crate::{Error, Result};

/// Content, permission bits and owner of a file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct File {
    pub(crate) data: Vec<u8>,
    pub(crate) mode: u32,
    /// The user it belongs to when that is not the kubelet's.
    pub(crate) owner: Option<u32>,
}

/// Files by their path relative to the volume.
pub(crate) type Payload = BTreeMap<PathBuf, File>;

const DATA: &str = "..data";
/// What a file's group may at least do when the pod has one, as upstream.
const GROUP_READS: u32 = 0o440;
/// The same for a folder, which passes its group on.
const GROUP_ENTERS: u32 = 0o2550;

/// Writes the payload; false when it was there already. `group` gets every new file, and `now` names the directory.
pub(crate) fn write(target: &Path, payload: &Payload, group: Option<u32>, now: Timestamp) -> Result<bool> {
    payload.keys().try_for_each(|path| check_path(path))?;
    let wanted = Wanted { payload, group };
    wanted.write(target, now).map_err(Error::io(format!("write {}", target.display())))
}

fn check_path(path: &Path) -> Result<()> {
    let hidden = path.to_str().is_none_or(|p| p.starts_with(".."));
    let normal = path.components().all(|part| matches!(part, Component::Normal(_)));
    match normal && !hidden && path.components().next().is_some() {
        true => Ok(()),
        false => Err(Error::Invalid(format!("invalid path in volume: {}", path.display()))),
    }
}

/// What a volume should hold.
struct Wanted<'a> {
    payload: &'a Payload,
    group: Option<u32>,
}

impl Wanted<'_> {
    fn write(&self, target: &Path, now: Timestamp) -> io::Result<bool> {
        let volume = Folder::open(target)?;
        let known = current(&volume).filter(|(_, folder)| self.is_in(folder)).map(|(name, _)| name);
        let is_new = known.is_none();
        let name = match known {
            Some(name) => name,
            None => self.replace(&volume, now)?,
        };
        // Also without a change: an agent may have ended in between.
        self.show(&volume)?;
        self.tidy(&volume, &name);
        Ok(is_new)
    }

    fn file_access(&self, file: &File) -> Access {
        let more = if self.group.is_some() { GROUP_READS } else { 0 };
        Access { mode: file.mode | more, owner: file.owner, group: self.group }
    }

    /// The folders that the files are in, outer ones first.
    fn folders(&self) -> BTreeSet<&Path> {
        let above = self.payload.keys().flat_map(|path| path.ancestors().skip(1));
        above.chain([Path::new("")]).collect()
    }

    /// What the user sees at the top.
    fn tops(&self) -> BTreeSet<&OsStr> {
        self.payload.keys().filter_map(|path| path.iter().next()).collect()
    }

    /// Whether a folder holds exactly these files.
    fn is_in(&self, folder: &Folder) -> bool {
        let folders = self.folders();
        let known = |path: &Path| self.payload.contains_key(path) || folders.contains(path);
        let only_known = |place: &&Path| {
            let names = folder.folder(place).and_then(|folder| folder.names());
            names.is_ok_and(|mut names| names.all(|name| name.is_ok_and(|name| known(&place.join(name)))))
        };
        self.payload.iter().all(|(path, file)| self.is_file(folder, path, file))
            && folders.iter().all(only_known)
    }

    fn is_file(&self, folder: &Folder, path: &Path, file: &File) -> bool {
        let mode = folder.find(path).and_then(|found| Ok(sys::mode(fstat(&found)?.st_mode) & 0o7777));
        mode.is_ok_and(|mode| mode == self.file_access(file).mode)
            && folder.read(path, file.data.len()).is_ok_and(|data| data.as_ref() == Some(&file.data))
    }

    /// Writes the files into a folder of their own and makes that the current one; its name.
    fn replace(&self, volume: &Folder, now: Timestamp) -> io::Result<OsString> {
        let more = if self.group.is_some() { GROUP_ENTERS } else { 0 };
        let access = Access { mode: 0o755 | more, owner: None, group: self.group };
        let (name, fresh) = new_folder(volume, now, access)?;
        let filled = self.fill(&fresh, access).and_then(|()| {
            if volume.link(OsStr::new(DATA)).is_none() {
                volume.remove(OsStr::new(DATA))?;
            }
            volume.set_link(OsStr::new(DATA), Path::new(&name))
        });
        if filled.is_err() {
            // It would take the space that may be what was missing. What cannot be removed now is the next change's.
            let _ = volume.remove(&name);
        }
        filled.map(|()| name)
    }

    fn fill(&self, fresh: &Folder, access: Access) -> io::Result<()> {
        for folder in self.folders().into_iter().filter(|path| !path.as_os_str().is_empty()) {
            fresh.make(folder, access)?;
        }
        self.payload
            .iter()
            .try_for_each(|(path, file)| fresh.create(path, &file.data, self.file_access(file)))
    }

    /// Makes the links that the user sees.
    fn show(&self, volume: &Folder) -> io::Result<()> {
        for top in self.tops() {
            let wanted = Path::new(DATA).join(top);
            if volume.link(top).as_ref() == Some(&wanted) {
                continue;
            }
            match volume.set_link(top, &wanted) {
                // Another volume is mounted there in some container.
                Err(error) if error.kind() == io::ErrorKind::IsADirectory => {}
                set => set?,
            }
        }
        Ok(())
    }

    /// Removes links whose files are gone, and every directory of files but the current one. What cannot be removed now goes with the pod.
    fn tidy(&self, volume: &Folder, current: &OsStr) {
        let tops = self.tops();
        let is_old = |name: &OsStr| match name.as_bytes().starts_with(b"..") {
            true => name != DATA && name != current,
            false => !tops.contains(name) && volume.link(name).is_some_and(|to| to.starts_with(DATA)),
        };
        for name in volume.names().into_iter().flatten().flatten().filter(|name| is_old(name)) {
            if let Err(error) = volume.remove(&name) {
                tracing::debug!(?name, %error, "failed to remove a volume's old files");
            }
        }
    }
}

/// The directory that `..data` points to, if it is one in the volume.
fn current(volume: &Folder) -> Option<(OsString, Folder)> {
    let target = volume.link(OsStr::new(DATA))?;
    let mut parts = target.components();
    let (Some(Component::Normal(name)), None) = (parts.next(), parts.next()) else { return None };
    let is_own = name.as_bytes().starts_with(b"..");
    Some((name.to_owned(), volume.folder(Path::new(name)).ok()?)).filter(|_| is_own)
}

/// A directory that is named by the time, and by a number when there are several of one time.
fn new_folder(volume: &Folder, now: Timestamp, access: Access) -> io::Result<(OsString, Folder)> {
    let time = now.strftime("..%Y_%m_%d_%H_%M_%S.%N").to_string();
    let mut number = 0;
    loop {
        let name = OsString::from(if number == 0 { time.clone() } else { format!("{time}_{number}") });
        match volume.make(Path::new(&name), access) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && number < 100 => number += 1,
            made => return made.map(|folder| (name, folder)),
        }
    }
}
