//! Parses PAX sparse files (GNU formats 0.0, 0.1 and 1.0), which bsdtar and `tar --posix -S` write but the
//! `tar` crate does not support.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::headers::{BLOCK, pax_records};

/// The maximum number of extents in one sparse file. Go's `archive/tar` reads a map of 1 MiB, which holds fewer.
const MAX_EXTENTS: u64 = 1 << 18;
/// The number of decimal digits of the largest `u64`.
const MAX_DIGITS: usize = 20;

/// The positions of a tar entry's data within the extracted file.
pub(super) struct SparseMap {
    pub(super) extents: Vec<Extent>,
    /// The file's full size, if it is sparse.
    pub(super) size: Option<u64>,
}

/// A range of a file that holds data, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) offset: u64,
    pub(super) length: u64,
}

/// Returns the real name of a sparse file, whose tar entry has a placeholder name.
pub(super) fn name(pax_header: &[u8]) -> Option<&Path> {
    pax_records(pax_header)
        .find(|(key, _)| *key == "GNU.sparse.name")
        .map(|(_, name)| Path::new(OsStr::from_bytes(name)))
}

/// Returns the sparse map of an entry with `stored` bytes of content. A file that is not sparse has one extent.
pub(super) fn layout(pax_header: &[u8], content: &mut impl Read, stored: u64) -> io::Result<SparseMap> {
    // The map is a list of numbers, in which each offset is followed by a length.
    let mut numbers = Vec::new();
    let mut size = None;
    let mut is_map_in_content = false;
    for (key, value) in pax_records(pax_header) {
        match key.strip_prefix("GNU.sparse.") {
            Some("size" | "realsize") => size = Some(parse_number(value)?),
            // Format 0.0 has a record for each number.
            Some("offset" | "numbytes") => numbers.push(parse_number(value)?),
            // Format 0.1 has one record for the whole map.
            Some("map") => {
                numbers = value.split(|byte| *byte == b',').map(parse_number).collect::<io::Result<_>>()?;
            }
            // Format 1.0 stores the map at the start of the content.
            Some("major") => is_map_in_content = value == b"1",
            _ => {}
        }
    }

    if size.is_none() {
        return Ok(SparseMap { extents: vec![Extent { offset: 0, length: stored }], size });
    }
    if is_map_in_content {
        numbers = read_inline_map(content)?;
    }

    let (pairs, _) = numbers.as_chunks::<2>();
    let extents = pairs.iter().map(|&[offset, length]| Extent { offset, length }).collect();
    Ok(SparseMap { extents, size })
}

/// Reads a format 1.0 sparse map: a count and that many pairs, one number per line, padded to whole blocks.
fn read_inline_map(content: &mut impl Read) -> io::Result<Vec<u64>> {
    let mut reader = InlineMapReader { content, block: [0; BLOCK], position: BLOCK };
    let extent_count = reader.next_number()?;
    if extent_count > MAX_EXTENTS {
        return Err(invalid());
    }
    (0..2 * extent_count).map(|_| reader.next_number()).collect()
}

/// Reads an inline map in whole blocks, so that its padding is consumed and the file's data is not.
struct InlineMapReader<R> {
    content: R,
    block: [u8; BLOCK],
    /// The offset of the next unread byte in `block`.
    position: usize,
}

impl<R: Read> InlineMapReader<R> {
    fn next_number(&mut self) -> io::Result<u64> {
        let mut digits = [0; MAX_DIGITS];
        let mut length = 0;
        loop {
            let byte = self.next_byte()?;
            if byte == b'\n' {
                return parse_number(&digits[..length]);
            }
            if length == MAX_DIGITS {
                return Err(invalid());
            }
            digits[length] = byte;
            length += 1;
        }
    }

    fn next_byte(&mut self) -> io::Result<u8> {
        if self.position == BLOCK {
            self.content.read_exact(&mut self.block)?;
            self.position = 0;
        }
        let byte = self.block[self.position];
        self.position += 1;
        Ok(byte)
    }
}

fn parse_number(text: &[u8]) -> io::Result<u64> {
    let text = str::from_utf8(text).map_err(|_| invalid())?;
    text.parse().map_err(|_| invalid())
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "invalid map of a sparse file")
}
