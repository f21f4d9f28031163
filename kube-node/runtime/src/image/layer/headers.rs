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
/// The size of a tar header, and the unit to which content is padded.
pub(super) const BLOCK: usize = 512;
/// The position of the checksum in a header.
const CHECKSUM_FIELD: std::ops::Range<usize> = 148..156;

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

    /// Advances past `bytes`, and keeps them if they belong to an entry's headers.
    fn record(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.position += bytes.len();
        let Some(recorded) = &mut self.recorded else { return Ok(()) };

        recorded.extend_from_slice(bytes);
        if recorded.len() > MAX_HEADER_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the headers of an entry are too long"));
        }
        Ok(())
    }

    /// Stops recording, and returns the records of the entry's PAX (POSIX.1-2001) extended header, if it has one.
    fn end(&mut self) -> Vec<u8> {
        let recorded = self.recorded.take().unwrap_or_default();

        // The recording starts with the previous entry's padding.
        let start = self.position.saturating_sub(recorded.len());
        let padding = start.next_multiple_of(BLOCK) - start;
        let headers = recorded.get(padding..).unwrap_or_default();
        find_pax_header(headers).unwrap_or_default().to_vec()
    }
}

/// Returns the content of the PAX header among an entry's headers. GNU long names may precede it.
fn find_pax_header(mut headers: &[u8]) -> Option<&[u8]> {
    loop {
        let (header, rest) = headers.split_first_chunk::<BLOCK>()?;
        let header = Header::from_byte_slice(header);
        let size = usize::try_from(header.entry_size().ok()?).ok()?;
        match header.entry_type() {
            EntryType::XHeader => return rest.get(..size),
            EntryType::GNULongName | EntryType::GNULongLink => {
                let padded_size = size.checked_next_multiple_of(BLOCK)?;
                headers = rest.get(padded_size..)?;
            }
            _ => return None,
        }
    }
}

/// Iterates over the `LENGTH KEY=VALUE\n` records of a PAX header, where the length covers the whole record.
/// Stops at the first malformed record.
pub(super) fn pax_records(mut header: &[u8]) -> impl Iterator<Item = (&str, &[u8])> {
    std::iter::from_fn(move || {
        // The length delimits the record, because a value may contain newlines.
        let space = header.iter().position(|byte| *byte == b' ')?;
        let length: usize = str::from_utf8(&header[..space]).ok()?.parse().ok()?;
        let newline = length.checked_sub(1)?;
        let record = header.get(space + 1..newline)?;
        header = header.get(length..)?;

        let equals = record.iter().position(|byte| *byte == b'=')?;
        let key = str::from_utf8(&record[..equals]).ok()?;
        Some((key, &record[equals + 1..]))
    })
}

/// A reader for the `tar` crate that normalizes and records the headers passing through it.
pub(super) struct TarHeaderRecordingReader<R> {
    inner: R,
    headers: Rc<RefCell<TarHeaderRecorder>>,
}

impl<R: Read> Read for TarHeaderRecordingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut count = self.inner.read(buffer)?;
        let mut headers = self.headers.borrow_mut();

        if count == 0 {
            // Some tools omit the padding after the last entry. Go's `archive/tar` accepts that, so supply the
            // padding.
            count = headers.padding_end.saturating_sub(headers.position).min(buffer.len());
            buffer[..count].fill(0);
        } else if headers.next_header == Some(headers.position)
            && let Some(block) = buffer.first_chunk_mut::<BLOCK>()
        {
            // Only a whole header can be normalized, so a short read is completed.
            self.inner.read_exact(block.get_mut(count..).unwrap_or_default())?;
            count = count.max(BLOCK);

            let position = headers.position;
            let extension_size = normalize_header(block);
            headers.next_header = extension_size.and_then(|size| end_of_extension(position, size));
        }

        headers.record(buffer.get(..count).unwrap_or_default())?;
        Ok(count)
    }
}

/// Returns the offset after an extension header at `position` and its `size` bytes of content.
fn end_of_extension(position: usize, size: u64) -> Option<usize> {
    let padded_size = usize::try_from(size).ok()?.checked_next_multiple_of(BLOCK)?;
    (position + BLOCK).checked_add(padded_size)
}

/// Rewrites headers that Go's `archive/tar` accepts but the `tar` crate does not: a blank size, a size on an
/// entry type without content, or a signed checksum. Returns the content size if the header only extends the
/// next one (PAX or GNU long name).
///
/// A header that is invalid in Go too is left as it is, for the `tar` crate to report.
fn normalize_header(block: &mut [u8; BLOCK]) -> Option<u64> {
    use EntryType::{Block, Char, Directory, Fifo, GNULongLink, GNULongName, Link, Symlink, XHeader};

    let mut header = Header::from_byte_slice(block).clone();
    let stated_checksum = i64::from(header.cksum().ok()?);
    let has_unsigned_checksum = stated_checksum == checksum(block, i64::from);
    if !has_unsigned_checksum && stated_checksum != checksum(block, |byte| i64::from(byte.cast_signed())) {
        return None;
    }

    let size = match header.entry_type() {
        Link | Symlink | Char | Block | Directory | Fifo => 0,
        _ => default_if_blank(&header.as_old().size, header.entry_size()).ok()?,
    };
    if !has_unsigned_checksum || header.entry_size().ok() != Some(size) {
        header.set_size(size);
        header.set_cksum();
        *block = *header.as_bytes();
    }

    match header.entry_type() {
        XHeader | GNULongName | GNULongLink => Some(size),
        _ => None,
    }
}

/// Sums the bytes of a header, with spaces in place of its checksum field.
fn checksum(block: &[u8; BLOCK], value_of: impl Fn(u8) -> i64) -> i64 {
    let before = &block[..CHECKSUM_FIELD.start];
    let after = &block[CHECKSUM_FIELD.end..];
    before.iter().chain(b"        ").chain(after).copied().map(value_of).sum()
}

/// Returns the `parsed` value of a numeric header field, or zero if its `raw` bytes are blank.
pub(super) fn default_if_blank<T: Default>(raw: &[u8], parsed: io::Result<T>) -> io::Result<T> {
    if raw.iter().all(|byte| matches!(byte, 0 | b' ')) { Ok(T::default()) } else { parsed }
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
