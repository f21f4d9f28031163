//! Parses numeric tar header fields as Go's `archive/tar` does, where a blank field is 0. GNU tar leaves the
//! device numbers of a FIFO blank.

use std::io;
use std::ops::Range;

use kube_node_host::user_namespace::{has_gid, has_uid};
use rustix::fs::{Gid, Mode, Timespec, Timestamps, Uid, makedev};
use tar::Header;

use super::headers::default_if_blank;
use super::owners::Ownership;

/// The positions of the device numbers in a ustar or GNU header.
const DEVICE_MAJOR_FIELD: Range<usize> = 329..337;
const DEVICE_MINOR_FIELD: Range<usize> = 337..345;

/// The file metadata in a tar header.
pub(super) struct TarEntryMetadata {
    pub(super) mode: Mode,
    /// The owner, or `None` to leave the file to the user who extracts it.
    pub(super) uid: Option<Uid>,
    /// The group, or `None` to leave it unchanged.
    pub(super) gid: Option<Gid>,
    pub(super) mtime: u64,
    /// The ownership in the header, if the node's user namespace lacks one of its IDs.
    pub(super) unmapped: Option<Ownership>,
}

impl TarEntryMetadata {
    pub(super) fn from_header(header: &Header) -> io::Result<Self> {
        let raw = header.as_old();
        let mode = default_if_blank(&raw.mode, header.mode())?;
        let uid = checked_id(default_if_blank(&raw.uid, header.uid())?)?;
        let gid = checked_id(default_if_blank(&raw.gid, header.gid())?)?;

        let mut metadata = Self {
            mode: Mode::from_raw_mode(mode & 0o7777),
            uid: uid.map(Uid::from_raw),
            gid: gid.map(Gid::from_raw),
            mtime: header.mtime().unwrap_or_default(),
            unmapped: None,
        };
        metadata.drop_unmapped_ids();
        Ok(metadata)
    }

    /// Leaves a file to root if the node's user namespace lacks its owner, but does not make it setuid root.
    fn drop_unmapped_ids(&mut self) {
        let uid = self.uid.map_or(0, Uid::as_raw);
        let gid = self.gid.map_or(0, Gid::as_raw);
        let ownership = Ownership { uid, gid, mode: self.mode.bits() };
        if ownership.is_mapped() {
            return;
        }

        self.unmapped = Some(ownership);
        if self.uid.is_some() && !has_uid(uid) {
            self.uid = None;
            self.mode.remove(Mode::SUID);
        }
        if self.gid.is_some() && !has_gid(gid) {
            self.gid = None;
            self.mode.remove(Mode::SGID);
        }
    }
}

/// Converts a user or group ID. Returns `None` for -1, which `chown` treats as "leave unchanged".
fn checked_id(id: u64) -> io::Result<Option<u32>> {
    match u32::try_from(id) {
        Ok(u32::MAX) => Ok(None),
        Ok(id) => Ok(Some(id)),
        Err(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "user or group id out of range")),
    }
}

/// Returns the device number of a header for a device node or FIFO.
pub(super) fn device(header: &Header) -> io::Result<u64> {
    let raw = header.as_bytes();
    let major = default_if_blank(&raw[DEVICE_MAJOR_FIELD], header.device_major())?;
    let minor = default_if_blank(&raw[DEVICE_MINOR_FIELD], header.device_minor())?;
    Ok(makedev(major.unwrap_or(0), minor.unwrap_or(0)))
}

/// Converts a tar mtime to timestamps, clamping times before 1970 to the epoch.
pub(super) fn times(mtime: u64) -> Timestamps {
    let time = Timespec { tv_sec: i64::try_from(mtime).unwrap_or(0), tv_nsec: 0 };
    Timestamps { last_access: time, last_modification: time }
}
