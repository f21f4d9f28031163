//! Scans a directory for plugin sockets.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

/// The maximum number of plugin sockets that a scan returns.
const MAX_SOCKETS: usize = 256;
const MAX_DEPTH: usize = 4;

/// Identifies a socket file, to detect its replacement. The time is included because inodes are reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SocketFileId {
    device: u64,
    inode: u64,
    modified_seconds: i64,
    modified_nanos: i64,
}

impl SocketFileId {
    fn new(meta: &fs::Metadata) -> Self {
        Self {
            device: meta.dev(),
            inode: meta.ino(),
            modified_seconds: meta.mtime(),
            modified_nanos: meta.mtime_nsec(),
        }
    }
}

/// Lists the sockets in a directory and its subdirectories, skipping hidden entries.
pub(super) fn scan_sockets(dir: &Path) -> io::Result<BTreeMap<PathBuf, SocketFileId>> {
    let mut found = BTreeMap::new();
    scan_dir(dir, MAX_DEPTH, &mut found)?;
    Ok(found)
}

fn scan_dir(dir: &Path, depth: usize, found: &mut BTreeMap<PathBuf, SocketFileId>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        // Skip an entry that is removed during the scan.
        let Ok(meta) = entry.metadata() else { continue };
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        if meta.is_dir() && depth > 0 {
            // An unreadable subdirectory must not hide the other sockets.
            let _unreadable = scan_dir(&entry.path(), depth - 1, found);
        } else if meta.file_type().is_socket() && found.len() < MAX_SOCKETS {
            found.insert(entry.path(), SocketFileId::new(&meta));
        }
    }
    Ok(())
}
