//! Parses PAX sparse files (GNU formats 0.0, 0.1 and 1.0), which bsdtar and `tar --posix -S` write but the
//! `tar` crate does not support.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::headers::pax_records;

/// The maximum number of extents in one sparse file. Go's `archive/tar` reads a map of 1 MiB, which holds fewer.
const MAX_EXTENTS: u64 = 1 << 18;
const BLOCK: usize = 512;

/// The positions of a tar entry's data within the extracted file.
pub(super) struct SparseMap {
    /// The `(offset, length)` of each data extent.
    pub(super) extents: Vec<(u64, u64)>,
    /// The file's full size, if it is sparse.
    pub(super) size: Option<u64>,
}

/// Returns the real name of a sparse file, whose tar entry has a placeholder name.
pub(super) fn name(pax_header: &[u8]) -> Option<&Path> {
    pax_records(pax_header)
        .find(|(key, _)| *key == "GNU.sparse.name")
        .map(|(_, name)| Path::new(OsStr::from_bytes(name)))
}

/// Returns the sparse map of an entry with `stored` bytes of content. Format 1.0 stores the map at the start
/// of that content.
pub(super) fn layout(pax_header: &[u8], content: &mut impl Read, stored: u64) -> io::Result<SparseMap> {
    let mut numbers = Vec::new();
    let mut size = None;
    let mut is_in_content = false;
    for (key, value) in pax_records(pax_header) {
        match key.strip_prefix("GNU.sparse.") {
            Some("size" | "realsize") => size = Some(parse_number(value)?),
            Some("major") => is_in_content = value == b"1",
            Some("offset" | "numbytes") => numbers.push(parse_number(value)?),
            Some("map") => {
                numbers = value.split(|byte| *byte == b',').map(parse_number).collect::<io::Result<_>>()?
            }
            _ => {}
        }
    }
    if size.is_none() {
        return Ok(SparseMap { extents: vec![(0, stored)], size });
    }
    let numbers = if is_in_content { read_inline_map(content)? } else { numbers };
    Ok(SparseMap {
        extents: numbers.as_chunks().0.iter().map(|[offset, length]| (*offset, *length)).collect(),
        size,
    })
}

/// Reads a format 1.0 sparse map: a count and that many pairs, one number per line, padded to whole blocks.
fn read_inline_map(content: &mut impl Read) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    let mut line = Vec::new();
    let mut block = [0; BLOCK];
    loop {
        content.read_exact(&mut block)?;
        for byte in block {
            match byte {
                b'\n' => numbers.push(parse_number(&std::mem::take(&mut line))?),
                _ => line.push(byte),
            }
            match numbers.first() {
                count if count.is_some_and(|count| *count > MAX_EXTENTS) || line.len() > 20 => {
                    return Err(invalid());
                }
                Some(count) if numbers.len() as u64 > 2 * count => return Ok(numbers.split_off(1)),
                _ => {}
            }
        }
    }
}

fn parse_number(text: &[u8]) -> io::Result<u64> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(invalid)
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "invalid map of a sparse file")
}
