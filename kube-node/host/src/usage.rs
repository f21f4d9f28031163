//! Disk usage of a directory, and of the deleted files that processes keep open.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Stat, fstat, statat, statvfs};
use rustix::io::Errno;
use rustix::process::Pid;

use crate::safe_dir::{SafeDir, has_file_type};

/// The maximum number of files counted per directory tree, so that a container creating files endlessly
/// cannot keep the kubelet busy forever.
const MAX_FILES: u64 = 2_000_000;
/// The maximum total size in bytes of the directory names waiting to be visited.
const MAX_PENDING_NAME_BYTES: usize = 8 << 20;
/// The deepest level that is visited.
const MAX_DEPTH: usize = 100_000;
/// The number of levels whose directories stay open. Deeper ones are found again through `..`.
const MAX_OPEN_LEVELS: usize = 16;
/// The maximum number of file descriptors that are examined for deleted files.
const MAX_DESCRIPTORS: usize = 100_000;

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
/// Counting stops at two million files, and memory stays below 20 MiB. The result is then a lower bound, which
/// still ranks the directory's pod first for eviction.
pub fn measure_dir(path: &Path) -> io::Result<DirUsage> {
    let mut dir = SafeDir::open(path)?;
    let top = fstat(&dir)?;
    let total = DirUsage { bytes: allocated_bytes(&top), files: 1 };
    let mut walk = Walk { top, total, pending_names: Vec::new(), levels: Vec::new() };
    loop {
        walk.count_entries(&dir)?;
        match walk.next_dir(dir) {
            Some(next) if walk.total.files <= MAX_FILES => dir = next,
            _ => return Ok(walk.total),
        }
    }
}

/// A depth-first walk. It opens each directory from its parent, since a path could exceed `PATH_MAX`.
struct Walk {
    top: Stat,
    total: DirUsage,
    /// The subdirectories that are still to be visited, each preceded by a NUL byte.
    pending_names: Vec<u8>,
    /// The current directory and its ancestors, outermost first.
    levels: Vec<Level>,
}

struct Level {
    inode: u64,
    /// The offset of this directory's subdirectories in `pending_names`.
    names_start: usize,
    /// The directory, while the walk is below it, unless too many are open.
    dir: Option<SafeDir>,
}

impl Walk {
    fn count_entries(&mut self, dir: &SafeDir) -> io::Result<()> {
        let inode = fstat(dir)?.st_ino;
        self.levels.push(Level { inode, names_start: self.pending_names.len(), dir: None });

        for name in dir.entry_names()? {
            let name = name?;
            let stat = match statat(dir, &name, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                stat => stat?,
            };
            if stat.st_dev != self.top.st_dev {
                continue;
            }

            let is_dir = has_file_type(&stat, FileType::Directory);
            let links = if is_dir { 1 } else { u64::from(stat.st_nlink as u32).max(1) };
            self.total = self.total + DirUsage { bytes: allocated_bytes(&stat) / links, files: 1 };
            if self.total.files > MAX_FILES {
                break;
            }

            let has_room = self.pending_names.len() + name.len() < MAX_PENDING_NAME_BYTES;
            if is_dir && has_room && self.levels.len() < MAX_DEPTH {
                self.pending_names.push(0);
                self.pending_names.extend_from_slice(name.as_bytes());
            }
        }
        Ok(())
    }

    /// Returns the directory to visit after `current`, or `None` at the end.
    fn next_dir(&mut self, mut current: SafeDir) -> Option<SafeDir> {
        loop {
            let Some(name) = self.pop_name() else {
                current = self.ascend(&current)?;
                continue;
            };
            // The directory may have been removed or replaced concurrently.
            let Ok(child) = current.open_dir(Path::new(&name)) else { continue };
            if self.levels.len() <= MAX_OPEN_LEVELS {
                self.levels.last_mut()?.dir = Some(current);
            }
            return Some(child);
        }
    }

    /// Takes the name of a subdirectory of the current directory.
    fn pop_name(&mut self) -> Option<OsString> {
        if self.pending_names.len() <= self.levels.last()?.names_start {
            return None;
        }
        let separator = self.pending_names.iter().rposition(|byte| *byte == 0)?;
        let name = self.pending_names.split_off(separator + 1);
        self.pending_names.truncate(separator);
        Some(OsString::from_vec(name))
    }

    /// Returns the parent of `current`, or `None` at the top, or if `current` was moved meanwhile.
    fn ascend(&mut self, current: &SafeDir) -> Option<SafeDir> {
        self.levels.pop();
        let level = self.levels.last_mut()?;
        if let Some(parent) = level.dir.take() {
            return Some(parent);
        }

        let parent = current.open_parent().ok()?;
        let stat = fstat(&parent).ok()?;
        if stat.st_dev != self.top.st_dev || stat.st_ino != level.inode {
            return None;
        }
        Some(parent)
    }
}

/// Measures the deleted files that `processes` keep open on the file system of `disk`. Blocks.
pub fn measure_deleted_files(processes: &[Pid], disk: &Path) -> DirUsage {
    // File systems are compared by size, because an overlay has a device number of its own, but reports the size of
    // the file system below it.
    let disk_size = file_system_size(disk);

    // A process or a descriptor that has gone away meanwhile is skipped.
    let descriptors = processes
        .iter()
        .filter_map(|pid| std::fs::read_dir(format!("/proc/{}/fd", pid.as_raw_pid())).ok())
        .flat_map(|entries| entries.filter_map(Result::ok));

    let mut seen = BTreeSet::new();
    let mut total = DirUsage::default();
    for descriptor in descriptors.take(MAX_DESCRIPTORS) {
        // Reading the link does not reach the file's own file system, which may hang.
        let path = descriptor.path();
        if !path.read_link().is_ok_and(|target| target.as_os_str().as_bytes().ends_with(b" (deleted)")) {
            continue;
        }

        let Ok(stat) = rustix::fs::stat(&path) else { continue };
        if stat.st_nlink != 0 || file_system_size(&path) != disk_size {
            continue;
        }

        // Several descriptors can refer to one file.
        let is_new = seen.insert((stat.st_dev, stat.st_ino));
        if is_new {
            total = total + DirUsage { bytes: allocated_bytes(&stat), files: 1 };
        }
    }
    total
}

/// Returns the block count and the block size of the file system that `path` is on.
fn file_system_size(path: &Path) -> Option<(u64, u64)> {
    let stat = statvfs(path).ok()?;
    Some((stat.f_blocks, stat.f_frsize))
}

fn allocated_bytes(stat: &Stat) -> u64 {
    /// The unit of `st_blocks`, whatever the file system's block size.
    const BLOCK_BYTES: u64 = 512;
    u64::try_from(stat.st_blocks).unwrap_or(0) * BLOCK_BYTES
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink, process::Command};

    use super::*;
    use crate::safe_dir::FileModeAndOwner;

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

    #[test]
    fn dir_usage_counts_files_beyond_path_max() {
        let root = tempfile::tempdir().unwrap();
        let access = FileModeAndOwner { mode: 0o700, owner: None, group: None };
        let mut dir = SafeDir::open(root.path()).unwrap();
        for _ in 0..100 {
            dir.create_dir(Path::new("side"), access)
                .unwrap()
                .create_file(Path::new("f"), b"", access)
                .unwrap();
            dir = dir.create_dir(Path::new(&"d".repeat(100)), access).unwrap();
        }
        dir.create_file(Path::new("large"), &vec![1; 1 << 20], access).unwrap();

        let usage = measure_dir(root.path()).unwrap();
        assert_eq!(usage.files, 302);
        assert!(usage.bytes >= 1 << 20, "{usage:?}");
    }

    #[test]
    fn dir_usage_ignores_holes_of_sparse_files() {
        let root = tempfile::tempdir().unwrap();
        fs::File::create(root.path().join("sparse")).unwrap().set_len(1 << 32).unwrap();
        assert!(measure_dir(root.path()).unwrap().bytes < 64 << 10);
    }

    #[test]
    fn deleted_file_usage_counts_each_open_file_once() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("file");
        fs::write(&path, vec![1; 1 << 20]).unwrap();
        let open = || fs::File::open(&path).unwrap();
        let mut child =
            Command::new("sleep").arg("60").stdin(open()).stdout(open()).stderr(open()).spawn().unwrap();
        let processes = [Pid::from_child(&child)];

        let before = measure_deleted_files(&processes, root.path());
        fs::remove_file(&path).unwrap();
        let after = measure_deleted_files(&processes, root.path());
        let elsewhere = measure_deleted_files(&processes, Path::new("/proc"));
        child.kill().unwrap();
        child.wait().unwrap();

        assert_eq!((before.files, after.files, elsewhere.files), (0, 1, 0));
        assert!(after.bytes >= 1 << 20, "{after:?}");
    }
}
