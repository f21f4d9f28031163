//! Creates and opens files safely on a host that containers and other users share.

use std::{
    fs::{DirBuilder, File, OpenOptions},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::Path,
};

use rustix::fs::OFlags;

/// Full access for the owner, read access for the group, and none for other users.
const KUBELET_DIR_MODE: u32 = 0o750;

/// Creates a kubelet-owned directory and its parents, with no access for other users. An existing directory
/// keeps its mode.
pub(crate) fn create_kubelet_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(KUBELET_DIR_MODE).create(path)
}

/// Creates the directory that contains `path`, as [`create_kubelet_dir`] does.
pub(crate) fn create_parent_dir(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) => create_kubelet_dir(parent),
        None => Ok(()),
    }
}

/// Opens a file that is shared with containers, which must be a regular file. Does not block if a container
/// holds a file lease on it.
pub(crate) fn open_shared(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = options.custom_flags(flags.bits().cast_signed()).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(ErrorKind::InvalidInput.into());
    }
    Ok(file)
}

/// Returns whether two paths exist and lead to the same file or directory.
pub(crate) fn is_same_file(one: &Path, other: &Path) -> bool {
    let Ok(one) = one.metadata() else { return false };
    let Ok(other) = other.metadata() else { return false };
    one.dev() == other.dev() && one.ino() == other.ino()
}

/// Lists a directory as far as it can be read. A missing directory has no entries.
pub(crate) fn readable_entries(dir: &Path) -> impl Iterator<Item = std::fs::DirEntry> + use<> {
    std::fs::read_dir(dir).into_iter().flatten().flatten()
}

/// Reads a one-line file of `/proc`, `/sys` or `/etc`. An unreadable one gives an empty string.
pub(crate) fn read_trimmed(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}
