//! Captures the raw tar headers that precede each entry.
//!
//! This works around two problems in the `tar` crate. It buffers long names and xattrs without a size limit,
//! and it truncates an xattr value at the first newline, which file capabilities may contain. The crate is
//! also stricter than Go's `archive/tar`, so headers are normalized before it reads them.
//!
//! The fuzz targets include this file, so it uses nothing else of this crate.

use std::cell::RefCell;
use std::io::{self, Read};
use std::rc::Rc;

use tar::{Archive, Entry, EntryType, Header};

/// The size limit for all headers of one entry, in bytes. Go's `archive/tar`, which other runtimes use,
/// allows 1 MiB for each of four header types.
const MAX_HEADER_BYTES: usize = 4 << 20;
/// The size limit for what follows the last entry, in bytes. Tools pad an archive by a few KiB.
const MAX_TRAILING_BYTES: u64 = 64 << 20;
const BLOCK: usize = 512;

/// Calls `visit` with each entry and its PAX header, and then reads `source` to its end. Fails if the entries have
/// more than `max_bytes` of content, with the holes of GNU sparse files, which the `tar` crate reads as zeros.
pub(super) fn for_each_entry<R: Read>(
    source: R,
    max_bytes: u64,
    mut visit: impl FnMut(&mut Entry<'_, TarHeaderRecordingReader<R>>, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let headers = Rc::new(RefCell::new(TarHeaderRecorder::default()));
    let mut archive = Archive::new(TarHeaderRecordingReader { inner: source, headers: Rc::clone(&headers) });
    headers.borrow_mut().begin();

    let mut remaining = max_bytes;
    for entry in archive.entries()? {
        let mut entry = entry?;
        remaining = remaining.checked_sub(entry.size()).ok_or_else(|| too_large(max_bytes))?;
        let pax_header = headers.borrow_mut().end();
        visit(&mut entry, &pax_header)?;

        // Drain any content that the tar entry's type does not use, so that it is not mistaken for the next
        // entry's headers.
        io::copy(&mut entry, &mut io::sink())?;
        headers.borrow_mut().begin();
    }

    // Trailing data after the last entry is part of the digest.
    let mut trailing = archive.into_inner().inner.take(MAX_TRAILING_BYTES + 1);
    if io::copy(&mut trailing, &mut io::sink())? > MAX_TRAILING_BYTES {
        let cause = format!("more than {} MiB follow the end of the archive", MAX_TRAILING_BYTES >> 20);
        return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
    }
    Ok(())
}

pub(super) fn too_large(limit: u64) -> io::Error {
    io::Error::other(format!("the layer is larger than the limit of {} GiB", limit >> 30))
}

/// Records the raw header bytes as the `tar` crate reads them.
#[derive(Debug, Default)]
struct TarHeaderRecorder {
    /// The current byte offset in the archive.
    position: usize,
    /// The bytes read since the previous entry's content, or `None` while content is being read.
    recorded: Option<Vec<u8>>,
    /// The offset at which the previous entry's padding ends.
    padding_end: usize,
    /// The offset of the next header, if known.
    next_header: Option<usize>,
}

impl TarHeaderRecorder {
    /// Starts recording the next entry's headers.
    fn begin(&mut self) {
        self.recorded = Some(Vec::new());
        self.padding_end = self.position.next_multiple_of(BLOCK);
        self.next_header = Some(self.padding_end);
    }

    /// Stops recording, and returns the records of the entry's PAX (POSIX.1-2001) extended header, if it has one.
    fn end(&mut self) -> Vec<u8> {
        let recorded = self.recorded.take().unwrap_or_default();
        // Skip the previous entry's padding.
        let began = self.position.saturating_sub(recorded.len());
        find_pax_header(recorded.get(began.next_multiple_of(BLOCK) - began..).unwrap_or_default()).to_vec()
    }
}

fn find_pax_header(mut headers: &[u8]) -> &[u8] {
    while let Some((header, rest)) = headers.split_first_chunk::<BLOCK>() {
        let header = Header::from_byte_slice(header);
        let size = header.entry_size().ok().and_then(|size| usize::try_from(size).ok()).unwrap_or(usize::MAX);
        match header.entry_type() {
            EntryType::XHeader => return rest.get(..size).unwrap_or_default(),
            EntryType::GNULongName | EntryType::GNULongLink => {
                headers = rest.get(size.saturating_add(BLOCK - 1) / BLOCK * BLOCK..).unwrap_or_default();
            }
            _ => break,
        }
    }
    &[]
}

/// Iterates over the `LENGTH KEY=VALUE\n` records of a PAX header, where the length covers the whole record.
/// Stops at the first malformed record.
pub(super) fn pax_records(mut header: &[u8]) -> impl Iterator<Item = (&str, &[u8])> {
    std::iter::from_fn(move || {
        let space = header.iter().position(|byte| *byte == b' ')?;
        let length: usize = str::from_utf8(header.get(..space)?).ok()?.parse().ok()?;
        let record = header.get(space + 1..length.checked_sub(1)?)?;
        header = header.get(length..)?;
        let equals = record.iter().position(|byte| *byte == b'=')?;
        Some((str::from_utf8(record.get(..equals)?).ok()?, record.get(equals + 1..)?))
    })
}

/// A reader for the `tar` crate that normalizes and records the headers passing through it.
pub(super) struct TarHeaderRecordingReader<R> {
    inner: R,
    headers: Rc<RefCell<TarHeaderRecorder>>,
}

impl<R: Read> Read for TarHeaderRecordingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut n = self.inner.read(buffer)?;
        let mut headers = self.headers.borrow_mut();
        if n > 0
            && headers.next_header == Some(headers.position)
            && let Some(block) = buffer.first_chunk_mut::<BLOCK>()
        {
            self.inner.read_exact(block.get_mut(n..).unwrap_or_default())?;
            n = n.max(BLOCK);
            headers.next_header = normalize_header(block).and_then(|extension| {
                (headers.position + BLOCK)
                    .checked_add(usize::try_from(extension).ok()?.checked_next_multiple_of(BLOCK)?)
            });
        }
        // Some tools omit the padding after the last entry. Go's `archive/tar` accepts that, so supply the padding.
        if n == 0 {
            n = headers.padding_end.saturating_sub(headers.position).min(buffer.len());
            buffer[..n].fill(0);
        }
        headers.position += n;
        if let Some(recorded) = &mut headers.recorded {
            recorded.extend_from_slice(buffer.get(..n).unwrap_or_default());
            if recorded.len() > MAX_HEADER_BYTES {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the headers of an entry are too long",
                ));
            }
        }
        Ok(n)
    }
}

/// Rewrites headers that Go's `archive/tar` accepts but the `tar` crate does not: a blank size, a size on an
/// entry type without content, or a signed checksum. Returns the content size if the header only extends the
/// next one (PAX or GNU long name).
fn normalize_header(block: &mut [u8; 512]) -> Option<u64> {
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

pub(super) fn default_if_blank<T: Default>(raw: &[u8], read: io::Result<T>) -> io::Result<T> {
    if raw.iter().all(|byte| matches!(byte, 0 | b' ')) { Ok(T::default()) } else { read }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pax_records_allow_newlines_and_reject_bad_lengths() {
        let found: Vec<(&str, &[u8])> = pax_records(b"8 a=b=c\n8 d=\n\n\n\n6 e=f\nx").collect();
        assert_eq!(found, [("a", &b"b=c"[..]), ("d", b"\n\n\n"), ("e", b"f")]);
        for broken in [&b""[..], b"x", b"1 a=b\n", b"99 a=b\n", b" a=b\n", b"6 abc\n", b"0 a=b\n"] {
            assert_eq!(pax_records(broken).count(), 0, "{broken:?}");
        }
    }
}
