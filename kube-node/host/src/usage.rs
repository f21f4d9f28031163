//! Disk usage of a directory.

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, fstat, statat};
use rustix::io::Errno;

use crate::folder::{Folder, is};

/// Files of a folder that are counted at most: whoever makes more without end does not keep the kubelet busy for ever.
const MOST_FILES: u64 = 2_000_000;
/// Bytes of the names of folders that are still to be looked into.
const MOST_NAMES: usize = 16 << 20;

/// What a folder holds, itself included.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Content {
    /// Bytes on disk. A file with several names counts for its share.
    pub bytes: u64,
    pub files: u64,
}

impl std::ops::Add for Content {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { bytes: self.bytes + other.bytes, files: self.files + other.files }
    }
}

/// Counts what is in a folder that containers may write to, without following a link or leaving the file system. This blocks.
///
/// Counting stops at two million files. The result is then a lower bound, which still ranks the folder's pod first for eviction.
pub fn content(path: &Path) -> io::Result<Content> {
    let root = Folder::open(path)?;
    let top = fstat(&root)?;
    let mut found = Content { bytes: blocks(&top), files: 1 };
    let (mut waiting, mut names) = (vec![PathBuf::new()], 0);
    while let Some(place) = waiting.pop() {
        names -= place.as_os_str().len();
        // Somebody may have taken it away meanwhile, or made something else of it.
        let Ok(folder) = root.folder(&place) else { continue };
        for name in folder.names()? {
            let name = name?;
            let stat = match statat(&folder, &name, AtFlags::SYMLINK_NOFOLLOW) {
                Err(Errno::NOENT) => continue,
                stat => stat?,
            };
            if stat.st_dev != top.st_dev {
                continue;
            }
            let is_folder = is(&stat, FileType::Directory);
            let shares = if is_folder { 1 } else { u64::from(stat.st_nlink as u32).max(1) };
            found = found + Content { bytes: blocks(&stat) / shares, files: 1 };
            if is_folder {
                let inner = place.join(name);
                names += inner.as_os_str().len();
                waiting.push(inner);
            }
            if found.files > MOST_FILES || names > MOST_NAMES {
                return Ok(found);
            }
        }
    }
    Ok(found)
}

fn blocks(stat: &rustix::fs::Stat) -> u64 {
    u64::try_from(stat.st_blocks).unwrap_or(0) * 512
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn only_what_is_in_a_folder_counts() {
        let root = tempfile::tempdir().unwrap();
        let (volume, outside) = (root.path().join("volume"), root.path().join("outside"));
        fs::create_dir_all(volume.join("a/b")).unwrap();
        fs::create_dir(&outside).unwrap();
        let empty = content(&volume).unwrap();
        assert_eq!(empty.files, 3);
        fs::write(outside.join("large"), vec![1; 1 << 20]).unwrap();
        symlink(&outside, volume.join("a/link")).unwrap();
        fs::write(volume.join("a/b/file"), vec![1; 64 << 10]).unwrap();
        fs::hard_link(volume.join("a/b/file"), volume.join("a/twin")).unwrap();
        let full = content(&volume).unwrap();
        assert_eq!(full.files, 6);
        let grown = full.bytes - empty.bytes;
        assert!((64 << 10..128 << 10).contains(&grown), "{grown}: once, and nothing from outside");
        assert!(content(&root.path().join("none")).is_err());
    }
}
