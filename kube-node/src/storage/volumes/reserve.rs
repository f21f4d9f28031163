//! Disk space and inodes that are set aside for the time when volumes have taken all others.
//!
//! Evicting a volume's pod frees nothing, and on a full disk no container can restart. Does blocking I/O.

use std::{fs::File, io, path::Path};

use kube_node_host::safe_dir::SafeDir;
use rustix::fs::{FallocateFlags, fallocate};

use crate::host::files::create_kubelet_dir;

const DIR: &str = "reserved-space";
const FILES: u32 = 256;
const FILE_BYTES: u64 = 32 << 10;

/// Allocates whatever the reserve lacks.
pub(super) fn fill(root_dir: &Path) -> io::Result<()> {
    let dir = root_dir.join(DIR);
    create_kubelet_dir(&dir)?;
    for index in 0..FILES {
        let path = dir.join(index.to_string());
        if !path.metadata().is_ok_and(|file| file.len() == FILE_BYTES) {
            fallocate(File::create(path)?, FallocateFlags::empty(), 0, FILE_BYTES)?;
        }
    }
    Ok(())
}

pub(super) fn release(root_dir: &Path) -> io::Result<()> {
    SafeDir::remove_path(&root_dir.join(DIR))
}
