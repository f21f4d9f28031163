//! The numbers of a header, as Go's library reads them: a blank field is 0. GNU tar leaves those of devices blank for a FIFO.

use std::io;

use rustix::fs::{Gid, Mode, Timespec, Timestamps, Uid, makedev};
use tar::{EntryType, Header};

/// What every entry says about its file.
pub(super) struct Fields {
    pub(super) mode: Mode,
    pub(super) uid: Option<Uid>,
    pub(super) gid: Option<Gid>,
    pub(super) mtime: u64,
}

impl Fields {
    pub(super) fn of(header: &Header) -> io::Result<Self> {
        let raw = header.as_old();
        let id = |raw: &[u8], read| match u32::try_from(or_blank(raw, read)?) {
            // To `chown` this one means no change.
            Ok(u32::MAX) => Ok(None),
            id => id
                .map(Some)
                .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "user or group id out of range")),
        };
        Ok(Self {
            mode: Mode::from_raw_mode(or_blank(&raw.mode, header.mode())? & 0o7777),
            uid: id(&raw.uid, header.uid())?.map(Uid::from_raw),
            gid: id(&raw.gid, header.gid())?.map(Gid::from_raw),
            mtime: header.mtime().unwrap_or_default(),
        })
    }
}

pub(super) fn device(header: &Header) -> io::Result<u64> {
    let raw = header.as_bytes();
    let (major, minor) =
        (or_blank(&raw[329..337], header.device_major())?, or_blank(&raw[337..345], header.device_minor())?);
    Ok(makedev(major.unwrap_or(0), minor.unwrap_or(0)))
}

/// Rewrites what Go's library takes in a header and ours does not: a blank size, a size of something that has no content, a checksum of signed
/// bytes. Returns the size of its content if it only extends the next header.
pub(super) fn mend(block: &mut [u8; 512]) -> Option<u64> {
    use EntryType::{Block, Char, Directory, Fifo, GNULongLink, GNULongName, Link, Symlink, XHeader};
    let mut header = Header::from_byte_slice(block).clone();
    let counted = || block[..148].iter().chain(b"        ").chain(&block[156..]);
    let sums = [
        counted().map(|byte| i64::from(*byte)).sum(),
        counted().map(|byte| i64::from(byte.cast_signed())).sum::<i64>(),
    ];
    let said = header.cksum().ok().map(i64::from).filter(|said| sums.contains(said))?;
    let has_content = !matches!(header.entry_type(), Link | Symlink | Char | Block | Directory | Fifo);
    let size = if has_content { or_blank(&header.as_old().size, header.entry_size()).ok()? } else { 0 };
    if said != sums[0] || header.entry_size().ok() != Some(size) {
        header.set_size(size);
        header.set_cksum();
        *block = *header.as_bytes();
    }
    matches!(header.entry_type(), XHeader | GNULongName | GNULongLink).then_some(size)
}

/// Times before 1970 become its beginning.
pub(super) fn times(mtime: u64) -> Timestamps {
    let time = Timespec { tv_sec: i64::try_from(mtime).unwrap_or(0), tv_nsec: 0 };
    Timestamps { last_access: time, last_modification: time }
}

fn or_blank<T: Default>(raw: &[u8], read: io::Result<T>) -> io::Result<T> {
    if raw.iter().all(|byte| matches!(byte, 0 | b' ')) { Ok(T::default()) } else { read }
}
