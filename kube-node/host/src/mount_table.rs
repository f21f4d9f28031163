//! The mount table of this process, from `/proc/self/mountinfo` (see proc(5)). All functions do blocking I/O.

use std::ffi::OsString;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{Mode, OFlags, open};

use crate::sys::O_PATH;

/// A line of the mount table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MountEntry {
    id: String,
    device: String,
    /// The mounted directory, as a path in its filesystem.
    pub(crate) root: PathBuf,
    /// The mount point.
    pub point: PathBuf,
    /// The type of the filesystem, such as `ext4` or `cgroup2`.
    pub fs_type: String,
    /// The comma-separated options of the filesystem, as opposed to those of this mount.
    pub(crate) fs_options: String,
    /// Whether mounts below this one propagate to and from its peers.
    pub is_shared: bool,
    /// Whether this mount receives the mounts of a master.
    pub is_slave: bool,
    /// Whether the filesystem stores an SELinux label per file.
    pub has_selinux_labels: bool,
}

impl MountEntry {
    /// Returns whether both mounts show the same directory of the same filesystem.
    pub fn has_same_source(&self, other: &Self) -> bool {
        self.device == other.device && self.root == other.root
    }
}

/// Returns all mounts, in the order of their creation.
pub fn read() -> io::Result<Vec<MountEntry>> {
    Ok(parse(&fs::read("/proc/self/mountinfo")?))
}

/// Returns the mounts of cgroup hierarchies. Each pod's shim needs them, so the other lines, whose number grows with
/// the pods, are skipped before they are parsed.
pub(crate) fn read_cgroups() -> io::Result<Vec<MountEntry>> {
    let table = fs::read_to_string("/proc/self/mountinfo")?;
    let lines = table.lines().filter(|line| line.contains(" - cgroup"));
    Ok(lines.filter_map(|line| parse_line(line.as_bytes())).collect())
}

/// Parses the contents of a `mountinfo` file, and skips malformed lines.
pub(crate) fn parse(table: &[u8]) -> Vec<MountEntry> {
    table.split(|byte| *byte == b'\n').filter_map(parse_line).collect()
}

/// Returns the mount that `path` is on. It is found by ID, because the longest matching mount point may be
/// hidden by a later mount.
pub fn containing(path: &Path) -> io::Result<MountEntry> {
    let file = open(path, O_PATH | OFlags::CLOEXEC, Mode::empty())?;
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd()))?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:")).unwrap_or_default().trim();
    let found = read()?.into_iter().find(|mount| mount.id == id);
    found.ok_or_else(|| io::Error::other("its mount is not in the mount table"))
}

fn parse_line(line: &[u8]) -> Option<MountEntry> {
    let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    let tags = fields.iter().skip(6).take_while(|field| **field != b"-");
    let has_tag = |name: &[u8]| tags.clone().any(|tag| tag.starts_with(name));

    // A separator ends the optional tags. The filesystem's type, source and options follow it.
    let mut filesystem = fields.iter().copied().skip_while(|field| *field != b"-").skip(1);
    let fs_type = filesystem.next().unwrap_or_default();
    let fs_options = filesystem.nth(1).unwrap_or_default();

    Some(MountEntry {
        fs_type: String::from_utf8_lossy(fs_type).into_owned(),
        fs_options: String::from_utf8_lossy(fs_options).into_owned(),
        id: String::from_utf8_lossy(fields.first()?).into_owned(),
        device: String::from_utf8_lossy(fields.get(2)?).into_owned(),
        root: unescape(fields.get(3)?),
        point: unescape(fields.get(4)?),
        is_shared: has_tag(b"shared:"),
        is_slave: has_tag(b"master:"),
        has_selinux_labels: fields.last()?.split(|byte| *byte == b',').any(|option| option == b"seclabel"),
    })
}

/// Decodes the octal escapes that mountinfo uses for whitespace and backslashes.
fn unescape(point: &[u8]) -> PathBuf {
    let mut out = Vec::new();
    let mut rest = point;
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
    fn mountinfo_line_gives_mount_point_and_propagation() {
        let parse = |line: &str| parse_line(line.as_bytes()).unwrap();
        let plain = parse(r"42 29 0:37 / /with\040blank\134 rw - tmpfs shared:1 rw");
        assert_eq!(
            plain,
            MountEntry {
                id: "42".into(),
                device: "0:37".into(),
                root: "/".into(),
                point: r"/with blank\".into(),
                fs_type: "tmpfs".into(),
                fs_options: "rw".into(),
                ..MountEntry::default()
            }
        );
        let tagged = parse("29 1 8:1 / / rw shared:1 master:2 - ext4 /dev/sda1 rw,seclabel");
        assert!(tagged.is_shared && tagged.is_slave && tagged.has_selinux_labels);
        assert_eq!(parse_line(b""), None);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn containing_mount_is_found() {
        assert_eq!(containing(Path::new("/proc/self/status")).unwrap().point, Path::new("/proc"));
    }
}
