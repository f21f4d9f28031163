//! `fsGroup`: the group that may use a pod's volumes.

use std::{ffi::OsStr, io, os::fd::AsFd, path::Path};

use k8s_openapi::api::core::v1::Pod;
use kube_node_host::folder::{Access, Folder, Names, is};
use kube_node_host::sys::mode;
use rustix::{
    fs::{FileType, fstat},
    io::Errno,
};

use crate::{Error, Result, pod::security::pod_context};

/// What the group may do with files.
const FILES: u32 = 0o660;
/// And with folders, which pass the group on.
const FOLDERS: u32 = 0o2770;
/// How deeply folders may be nested; each level is an open file of the kubelet.
const DEEPEST: usize = 512;

/// A pod's `fsGroup` and when it is applied to a volume that has files already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) id: u32,
    /// `fsGroupChangePolicy: OnRootMismatch`: a volume whose top is the group's is left as it is.
    pub(super) only_on_mismatch: bool,
}

impl Group {
    pub(super) fn of(pod: &Pod) -> Option<Self> {
        let context = pod_context(pod);
        let only_on_mismatch = context.fs_group_change_policy.as_deref() == Some("OnRootMismatch");
        Some(Self { id: u32::try_from(context.fs_group?).ok()?, only_on_mismatch })
    }

    /// Gives a volume and everything in it to the group, but for what is mounted in it. What cannot be changed stays, as upstream.
    pub(super) fn give(self, volume: &Path) -> Result<()> {
        let given = Folder::open(volume).and_then(|top| self.walk(top));
        given.map_err(Error::io(format!("chown {} to group {}", volume.display(), self.id)))
    }

    fn walk(self, top: Folder) -> io::Result<()> {
        if self.only_on_mismatch && self.has(&top)? {
            return Ok(());
        }
        let names = top.names()?;
        let mut open: Vec<(Folder, Names)> = vec![(top, names)];
        while let Some((folder, names)) = open.last_mut() {
            let Some(name) = names.next() else {
                // After its content: a walk that is cut short leaves the top as it was, and is done again.
                self.take(&folder, FOLDERS);
                open.pop();
                continue;
            };
            if let Some(below) = self.visit(folder, &name?)? {
                if open.len() == DEEPEST {
                    return Err(io::Error::other(format!("directories are nested more than {DEEPEST} deep")));
                }
                let names = below.names()?;
                open.push((below, names));
            }
        }
        Ok(())
    }

    /// A folder to go into; anything else is given to the group at once.
    fn visit(self, parent: &Folder, name: &OsStr) -> io::Result<Option<Folder>> {
        match parent.folder(Path::new(name)) {
            Ok(folder) => return Ok(Some(folder)),
            Err(error) if is_mount_or_gone(&error) => return Ok(None),
            Err(error) if is_no_folder(&error) => {}
            Err(error) => return Err(error),
        }
        match parent.find(Path::new(name)) {
            Ok(found) => self.take(found, FILES),
            Err(error) if is_mount_or_gone(&error) => {}
            Err(error) => return Err(error),
        }
        Ok(None)
    }

    /// Gives one thing to the group. A link has no mode of its own, and what it points to is not meant.
    fn take(self, what: impl AsFd, more: u32) {
        let taken = fstat(&what).map_err(io::Error::from).and_then(|stat| {
            let access =
                Access { mode: mode(stat.st_mode) & 0o7777 | more, owner: None, group: Some(self.id) };
            match is(&stat, FileType::Symlink) {
                true => access.own(&what),
                false if stat.st_gid == self.id && mode(stat.st_mode) & more == more => Ok(()),
                false => access.give(&what),
            }
        });
        if let Err(error) = taken {
            tracing::warn!(group = self.id, %error, "failed to apply fsGroup");
        }
    }

    fn has(self, top: &Folder) -> io::Result<bool> {
        let stat = fstat(top)?;
        Ok(stat.st_gid == self.id && mode(stat.st_mode) & FOLDERS == FOLDERS)
    }
}

fn is_mount_or_gone(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::XDEV | Errno::NOENT))
}

fn is_no_folder(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOTDIR | Errno::LOOP))
}
