//! Parses numeric tar header fields as Go's `archive/tar` does, where a blank field is 0. GNU tar leaves the
//! device numbers of a FIFO blank.

use std::io;

use kube_node_host::user_namespace::{has_gid, has_uid};
use rustix::fs::{Gid, Mode, Timespec, Timestamps, Uid, makedev};
use tar::{EntryType, Header};

/// The file metadata in a tar header.
pub(super) struct TarEntryMetadata {
    pub(super) mode: Mode,
    pub(super) uid: Option<Uid>,
    pub(super) gid: Option<Gid>,
    pub(super) mtime: u64,
}

impl TarEntryMetadata {
    pub(super) fn from_header(header: &Header) -> io::Result<Self> {
        let raw = header.as_old();
        let id = |raw: &[u8], read| match u32::try_from(default_if_blank(raw, read)?) {
            // `chown` treats an ID of -1 as "leave unchanged".
            Ok(u32::MAX) => Ok(None),
            id => id
                .map(Some)
                .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "user or group id out of range")),
        };
        let fields = Self {
            mode: Mode::from_raw_mode(default_if_blank(&raw.mode, header.mode())? & 0o7777),
            uid: id(&raw.uid, header.uid())?.map(Uid::from_raw),
            gid: id(&raw.gid, header.gid())?.map(Gid::from_raw),
            mtime: header.mtime().unwrap_or_default(),
        };
        Ok(fields.without_unmapped_ids())
    }

    /// Leaves a file to root if the node's user namespace lacks its owner, but does not make it setuid root.
    fn without_unmapped_ids(mut self) -> Self {
        if self.uid.take_if(|uid| !has_uid(uid.as_raw())).is_some() {
            self.mode.remove(Mode::SUID);
        }
        if self.gid.take_if(|gid| !has_gid(gid.as_raw())).is_some() {
            self.mode.remove(Mode::SGID);
        }
        self
    }
}

pub(super) fn device(header: &Header) -> io::Result<u64> {
    let raw = header.as_bytes();
    let (major, minor) = (
        default_if_blank(&raw[329..337], header.device_major())?,
        default_if_blank(&raw[337..345], header.device_minor())?,
    );
    Ok(makedev(major.unwrap_or(0), minor.unwrap_or(0)))
}

/// Rewrites headers that Go's `archive/tar` accepts but the `tar` crate does not: a blank size, a size on an
/// entry type without content, or a signed checksum. Returns the content size if the header only extends the
/// next one (PAX or GNU long name).
pub(super) fn normalize_header(block: &mut [u8; 512]) -> Option<u64> {
    use EntryType::{Block, Char, Directory, Fifo, GNULongLink, GNULongName, Link, Symlink, XHeader};
    let mut header = Header::from_byte_slice(block).clone();
    let checksummed_bytes = || block[..148].iter().chain(b"        ").chain(&block[156..]);
    let sums = [
        checksummed_bytes().map(|byte| i64::from(*byte)).sum(),
        checksummed_bytes().map(|byte| i64::from(byte.cast_signed())).sum::<i64>(),
    ];
    let checksum = header.cksum().ok().map(i64::from).filter(|checksum| sums.contains(checksum))?;
    let has_content = !matches!(header.entry_type(), Link | Symlink | Char | Block | Directory | Fifo);
    let size =
        if has_content { default_if_blank(&header.as_old().size, header.entry_size()).ok()? } else { 0 };
    if checksum != sums[0] || header.entry_size().ok() != Some(size) {
        header.set_size(size);
        header.set_cksum();
        *block = *header.as_bytes();
    }
    matches!(header.entry_type(), XHeader | GNULongName | GNULongLink).then_some(size)
}

/// Converts a tar mtime to timestamps, clamping times before 1970 to the epoch.
pub(super) fn times(mtime: u64) -> Timestamps {
    let time = Timespec { tv_sec: i64::try_from(mtime).unwrap_or(0), tv_nsec: 0 };
    Timestamps { last_access: time, last_modification: time }
}

fn default_if_blank<T: Default>(raw: &[u8], read: io::Result<T>) -> io::Result<T> {
    if raw.iter().all(|byte| matches!(byte, 0 | b' ')) { Ok(T::default()) } else { read }
}
