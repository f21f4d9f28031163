//! Remembers the owners that the node's user namespace lacks, and restores them once it has more IDs.
//!
//! Extracting the layer again would not do, because the archive of a loaded image is gone. The owner is kept in an
//! xattr, which only files and directories can have.

use std::ffi::CStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use kube_node_host::user_namespace::{UserNamespace, has_gid, has_uid};
use rustix::fs::{Gid, Mode, Uid, XattrFlags, fchmod, fchown, fgetxattr, fsetxattr};

use crate::image::file_names::is_layer;

/// Overlayfs hides xattrs with this prefix from containers, and images cannot set them.
const OWNER_XATTR: &CStr = c"user.overlay.kube.owner";
/// The xattr of the layers directory with the highest IDs that the node had at its last start.
const IDS_XATTR: &CStr = c"user.kube.ids";
const CAPABILITY_XATTR: &CStr = c"security.capability";

/// A file's owner and mode according to its archive.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Ownership {
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mode: u32,
}

impl Ownership {
    /// Returns whether the node's user namespace has both IDs.
    pub(super) fn is_mapped(self) -> bool {
        has_uid(self.uid) && has_gid(self.gid)
    }

    /// Reads the ownership that [`remember`](Self::remember) has stored on a file, if any.
    pub(super) fn read(file: &impl AsFd) -> Option<Self> {
        let value = read_xattr(file, OWNER_XATTR)?;
        let [uid, gid, mode]: [u32; 3] = serde_json::from_slice(&value).ok()?;

        // To `chown`, -1 is not an ID.
        if uid == u32::MAX || gid == u32::MAX {
            return None;
        }
        Some(Self { uid, gid, mode })
    }

    /// Stores this ownership in an xattr of the file, as the JSON array `[UID,GID,MODE]`.
    pub(super) fn remember(self, file: &impl AsFd) {
        let value = format!("[{},{},{}]", self.uid, self.gid, self.mode);
        // On a file system without user xattrs, the file stays with root.
        let _ = fsetxattr(file, OWNER_XATTR, value.as_bytes(), XattrFlags::empty());
    }

    fn apply(self, file: &File) -> io::Result<()> {
        // `chown` clears the setuid bit and file capabilities.
        let capabilities = read_xattr(file, CAPABILITY_XATTR);
        fchown(file, Some(Uid::from_raw(self.uid)), Some(Gid::from_raw(self.gid)))?;
        fchmod(file, Mode::from_raw_mode(self.mode))?;

        if let Some(value) = capabilities {
            fsetxattr(file, CAPABILITY_XATTR, &value, XattrFlags::empty())?;
        }
        Ok(())
    }
}

/// Restores the remembered owners in all layers, if the node's IDs have changed since the last call.
pub(in crate::image) fn restore_owners(layers: &Path) -> io::Result<()> {
    let Some(namespace) = UserNamespace::current() else { return Ok(()) };
    let ids = format!("{}:{}", namespace.uids.last(), namespace.gids.last());
    let dir = File::open(layers)?;
    if read_xattr(&dir, IDS_XATTR).as_deref() == Some(ids.as_bytes()) {
        return Ok(());
    }

    let mut restored = 0;
    for entry in fs::read_dir(layers)?.flatten() {
        if entry.file_name().to_str().is_some_and(is_layer) {
            restored += restore_tree(&entry.path())?;
        }
    }

    // The owners must be on disk before the xattr that makes the next start skip them.
    if restored > 0 {
        rustix::fs::syncfs(&dir)?;
    }
    Ok(fsetxattr(&dir, IDS_XATTR, ids.as_bytes(), XattrFlags::empty())?)
}

/// Restores the owners in one layer, and returns the number of restored files.
fn restore_tree(root: &Path) -> io::Result<usize> {
    let mut pending = vec![root.to_owned()];
    let mut restored = 0;

    while let Some(path) = pending.pop() {
        // Nothing writes to a layer, so a path cannot turn into a link between this check and its use.
        let kind = path.symlink_metadata()?.file_type();
        if kind.is_dir() {
            pending.extend(fs::read_dir(&path)?.flatten().map(|entry| entry.path()));
        } else if !kind.is_file() {
            continue;
        }

        let file = File::open(&path)?;
        if let Some(ownership) = Ownership::read(&file).filter(|ownership| ownership.is_mapped()) {
            ownership.apply(&file)?;
            restored += 1;
        }
    }
    Ok(restored)
}

/// Reads one of this module's xattrs, all of which are short. Returns `None` if the file does not have it.
fn read_xattr(file: &impl AsFd, name: &CStr) -> Option<Vec<u8>> {
    const MAX_VALUE_BYTES: usize = 64;

    let mut value = [0; MAX_VALUE_BYTES];
    let length = fgetxattr(file, name, &mut value).ok()?;
    value.get(..length).map(<[u8]>::to_vec)
}
