//! Disk usage of a directory.

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, fstat, statat};
use rustix::io::Errno;

use crate::safe_dir::{SafeDir, has_file_type};

/// The maximum number of files counted per directory tree, so that a container creating files endlessly
/// cannot keep the kubelet busy forever.
const MAX_FILES: u64 = 2_000_000;
/// The maximum total size in bytes of the directory paths waiting to be visited.
const MAX_PENDING_PATH_BYTES: usize = 16 << 20;

/// The disk usage of a directory tree, including the directory itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DirUsage {
    /// Bytes on disk. A hard-linked file's size is divided evenly among its links.
    pub bytes: u64,
    pub files: u64,
}

impl std::ops::Add for DirUsage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { bytes: self.bytes + other.bytes, files: self.files + other.files }
    }
}

/// Measures the disk usage of a directory that containers may write to, without following symlinks or
/// crossing file systems. Blocks.
///
/// Counting stops at two million files. The result is then a lower bound, which still ranks the directory's
/// pod first for eviction.
pub fn measure_dir(path: &Path) -> io::Result<DirUsage> {
    let root = SafeDir::open(path)?;
    let top = fstat(&root)?;
    let mut total = DirUsage { bytes: allocated_bytes(&top), files: 1 };
    let mut pending = vec![PathBuf::new()];
    let mut names = 0;
    while let Some(dir_path) = pending.pop() {
        names -= dir_path.as_os_str().len();
        // The directory may have been removed or replaced concurrently.
        let Ok(dir) = root.open_dir(&dir_path) else { continue };
        for name in dir.entry_names()? {
            let name = name?;
            let stat = match statat(&dir, &name, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                stat => stat?,
            };
            if stat.st_dev != top.st_dev {
                continue;
            }
            let is_dir = has_file_type(&stat, FileType::Directory);
            let links = if is_dir { 1 } else { u64::from(stat.st_nlink as u32).max(1) };
            total = total + DirUsage { bytes: allocated_bytes(&stat) / links, files: 1 };
            if is_dir {
                let inner = dir_path.join(name);
                names += inner.as_os_str().len();
                pending.push(inner);
            }
            if total.files > MAX_FILES || names > MAX_PENDING_PATH_BYTES {
                return Ok(total);
            }
        }
    }
    Ok(total)
}

fn allocated_bytes(stat: &rustix::fs::Stat) -> u64 {
    u64::try_from(stat.st_blocks).unwrap_or(0) * 512
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn dir_usage_skips_symlink_targets_and_counts_hard_links_once() {
        let root = tempfile::tempdir().unwrap();
        let volume = root.path().join("volume");
        let outside = root.path().join("outside");
        fs::create_dir_all(volume.join("a/b")).unwrap();
        fs::create_dir(&outside).unwrap();
        let empty = measure_dir(&volume).unwrap();
        assert_eq!(empty.files, 3);
        fs::write(outside.join("large"), vec![1; 1 << 20]).unwrap();
        symlink(&outside, volume.join("a/link")).unwrap();
        fs::write(volume.join("a/b/file"), vec![1; 64 << 10]).unwrap();
        fs::hard_link(volume.join("a/b/file"), volume.join("a/twin")).unwrap();
        let full = measure_dir(&volume).unwrap();
        assert_eq!(full.files, 6);
        let grown = full.bytes - empty.bytes;
        assert!((64 << 10..128 << 10).contains(&grown), "{grown}: once, and nothing from outside");
        assert!(measure_dir(&root.path().join("none")).is_err());
    }
}
