//! Removes a pod's directory without deleting data that is only mounted there.

use std::{
    ffi::OsString,
    os::unix::ffi::OsStringExt,
    path::{Path, PathBuf},
};

use kube_node_host::safe_dir::SafeDir;
use kube_node_host::sys::{self, Propagation};

use super::PodDirs;
use super::manager::io;
use crate::{Error, Result};

/// Unmounts the kubelet's own mounts under a pod's directory, and removes it. A remaining CSI mount is an
/// error, because removing the directory would delete the volume's data.
pub(super) fn remove_pod_dir(dirs: &PodDirs) -> Result<()> {
    let csi_dir = dirs.volume("csi", "");
    if let Some(path) = mounts(&csi_dir)?.first() {
        return Err(Error::Failed(format!("{} is still mounted", path.display())));
    }
    remove_tree(dirs.root())
}

/// Unmounts everything below a directory, and removes it.
pub(super) fn remove_tree(dir: &Path) -> Result<()> {
    unmount_below(dir)?;
    let (Some(parent), Some(name)) = (dir.parent(), dir.file_name()) else { return Ok(()) };
    match SafeDir::open(parent).and_then(|parent| parent.remove(name)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(io("remove", dir)(error)),
        _ => Ok(()),
    }
}

/// Unmounts everything under a directory, and nothing outside it. The mounts are made private first, because
/// a bind mount may share submounts with its source on the host, and the unmount would propagate there.
pub(super) fn unmount_below(dir: &Path) -> Result<()> {
    let mounts = mounts(dir)?;
    for path in &mounts {
        let made_private = sys::propagate(path, Propagation::Private);
        made_private.map_err(|error| io("separate", path)(error.into()))?;
    }
    for path in mounts.iter().rev() {
        sys::detach(path).map_err(|error| io("unmount", path)(error.into()))?;
    }
    Ok(())
}

/// Returns the mount points under a directory.
fn mounts(dir: &Path) -> Result<Vec<PathBuf>> {
    let Ok(dir) = std::fs::canonicalize(dir) else { return Ok(Vec::new()) };
    let table = Path::new("/proc/self/mountinfo");
    Ok(mounts_below(&std::fs::read(table).map_err(io("read", table))?, &dir))
}

/// Parses `/proc/pid/mountinfo` (see proc(5)) and returns the mount points under a directory, parents first.
fn mounts_below(table: &[u8], root: &Path) -> Vec<PathBuf> {
    let lines = table.split(|byte| *byte == b'\n');
    let points = lines.filter_map(|line| line.split(|byte| *byte == b' ').nth(4));
    let mut found: Vec<PathBuf> = points.map(unescape).filter(|p| p.starts_with(root) && p != root).collect();
    // mountinfo lists mounts in creation order, and stacked mounts repeat the same path.
    found.sort();
    found
}

/// Decodes the octal escapes that mountinfo uses for whitespace and backslashes.
fn unescape(point: &[u8]) -> PathBuf {
    let (mut out, mut rest) = (Vec::new(), point);
    while let Some((first, after)) = rest.split_first() {
        let code = after.get(..3).filter(|_| *first == b'\\').and_then(|d| std::str::from_utf8(d).ok());
        match code.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            Some(byte) => {
                out.push(byte);
                rest = after.get(3..).unwrap_or_default();
            }
            None => {
                out.push(*first);
                rest = after;
            }
        }
    }
    PathBuf::from(OsString::from_vec(out))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mountinfo_parsing_finds_mounts_under_directory() {
        let table = b"29 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
            40 29 0:35 / /pods/a/volumes/x/in rw shared:1 - tmpfs tmpfs rw\n\
            41 29 0:36 / /pods/a/volumes/x rw - tmpfs tmpfs rw\n\
            42 29 0:37 / /pods/a/with\\040blank\\134 rw - tmpfs tmpfs rw\n\
            43 29 0:38 / /pods/ab rw - tmpfs tmpfs rw\n\
            44 29 0:39 / /pods/a rw - tmpfs tmpfs rw\n";
        let found = mounts_below(table, Path::new("/pods/a"));
        let expected = ["/pods/a/volumes/x", "/pods/a/volumes/x/in", "/pods/a/with blank\\"];
        assert_eq!(found, expected.map(PathBuf::from));
    }
}
