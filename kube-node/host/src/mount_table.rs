//! The mount table of a process, from `/proc/PID/mountinfo` (see proc(5)). Reading it is blocking I/O.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, open};
use rustix::process::Pid;

use crate::sys::O_PATH;

/// The field that separates a mount's optional tags from its filesystem's type, source and options.
const SEPARATOR: &[u8] = b"-";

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

    /// Returns the value of one of the filesystem's `name=value` options, with the mount table's escapes intact.
    pub fn fs_option(&self, name: &str) -> Option<&str> {
        self.fs_options.split(',').find_map(|option| option.strip_prefix(name)?.strip_prefix('='))
    }
}

/// Returns all mounts of this process, in the order of their creation.
pub fn read() -> io::Result<Vec<MountEntry>> {
    Ok(parse(&fs::read("/proc/self/mountinfo")?))
}

/// Returns the first mount at `/` of a process, without reading the rest of its mount table.
pub fn root_of(pid: Pid) -> io::Result<Option<MountEntry>> {
    let table = File::open(format!("/proc/{}/mountinfo", pid.as_raw_pid()))?;
    for line in BufReader::new(table).split(b'\n') {
        if let Some(mount) = parse_line(&line?)
            && mount.point == Path::new("/")
        {
            return Ok(Some(mount));
        }
    }
    Ok(None)
}

/// Returns the mounts of cgroup hierarchies. Each pod's shim needs them, so the other lines, whose number grows with
/// the pods, are skipped before they are parsed.
pub(crate) fn read_cgroups() -> io::Result<Vec<MountEntry>> {
    let table = fs::read_to_string("/proc/self/mountinfo")?;
    let lines = table.lines().filter(|line| line.contains(" - cgroup"));
    Ok(lines.filter_map(|line| parse_line(line.as_bytes())).collect())
}

/// Parses the contents of a `mountinfo` file, and skips malformed lines.
pub fn parse(table: &[u8]) -> Vec<MountEntry> {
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
    let [id, _parent_id, device, root, point, rest @ ..] = fields.as_slice() else { return None };

    // The mount's own options come next, and then any number of tags.
    let mut tags = rest.iter().copied().skip(1).take_while(|field| *field != SEPARATOR);
    let is_shared = tags.clone().any(|tag| tag.starts_with(b"shared:"));
    let is_slave = tags.any(|tag| tag.starts_with(b"master:"));

    let mut filesystem = rest.iter().copied().skip_while(|field| *field != SEPARATOR).skip(1);
    let fs_type = filesystem.next().unwrap_or_default();
    let _source = filesystem.next();
    let fs_options = filesystem.next().unwrap_or_default();

    Some(MountEntry {
        id: String::from_utf8_lossy(id).into_owned(),
        device: String::from_utf8_lossy(device).into_owned(),
        root: unescape(root),
        point: unescape(point),
        fs_type: String::from_utf8_lossy(fs_type).into_owned(),
        fs_options: String::from_utf8_lossy(fs_options).into_owned(),
        is_shared,
        is_slave,
        has_selinux_labels: fields.last()?.split(|byte| *byte == b',').any(|option| option == b"seclabel"),
    })
}

/// Decodes the octal escapes that mountinfo uses for whitespace and backslashes, such as `\040`.
fn unescape(path: &[u8]) -> PathBuf {
    let mut decoded = Vec::new();
    let mut rest = path;
    while let Some((&first, after_first)) = rest.split_first() {
        if first == b'\\'
            && let Some((digits, after_escape)) = after_first.split_at_checked(3)
            && let Ok(digits) = str::from_utf8(digits)
            && let Ok(byte) = u8::from_str_radix(digits, 8)
        {
            decoded.push(byte);
            rest = after_escape;
        } else {
            decoded.push(first);
            rest = after_first;
        }
    }
    PathBuf::from(OsString::from_vec(decoded))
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
