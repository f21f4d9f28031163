//! Sparse files in extended headers (GNU's formats 0.0, 0.1 and 1.0), which bsdtar and `tar --posix -S` write and the tar library does not know.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::headers::records;

/// The most pieces of one file.
const MAX_PIECES: u64 = 1 << 20;
const BLOCK: usize = 512;

/// Where the content of an entry goes in its file.
pub(super) struct Layout {
    /// Offsets and lengths.
    pub(super) pieces: Vec<(u64, u64)>,
    /// The file's size, if it has holes.
    pub(super) size: Option<u64>,
}

/// The name of a sparse file, whose entry has another one.
pub(super) fn name(extended: &[u8]) -> Option<&Path> {
    records(extended)
        .find(|(key, _)| *key == "GNU.sparse.name")
        .map(|(_, name)| Path::new(OsStr::from_bytes(name)))
}

/// The layout of an entry with `stored` bytes of content. Format 1.0 has it at the beginning of these.
pub(super) fn layout(extended: &[u8], content: &mut impl Read, stored: u64) -> io::Result<Layout> {
    let (mut numbers, mut size, mut is_in_content) = (Vec::new(), None, false);
    for (key, value) in records(extended) {
        match key.strip_prefix("GNU.sparse.") {
            Some("size" | "realsize") => size = Some(number(value)?),
            Some("major") => is_in_content = value == b"1",
            Some("offset" | "numbytes") => numbers.push(number(value)?),
            Some("map") => {
                numbers = value.split(|byte| *byte == b',').map(number).collect::<io::Result<_>>()?
            }
            _ => {}
        }
    }
    if size.is_none() {
        return Ok(Layout { pieces: vec![(0, stored)], size });
    }
    let numbers = if is_in_content { map(content)? } else { numbers };
    Ok(Layout {
        pieces: numbers.as_chunks().0.iter().map(|[offset, length]| (*offset, *length)).collect(),
        size,
    })
}

/// A count and as many pairs, a number a line, in whole blocks.
fn map(content: &mut impl Read) -> io::Result<Vec<u64>> {
    let (mut numbers, mut line, mut block) = (Vec::new(), Vec::new(), [0; BLOCK]);
    loop {
        content.read_exact(&mut block)?;
        for byte in block {
            match byte {
                b'\n' => numbers.push(number(&std::mem::take(&mut line))?),
                _ => line.push(byte),
            }
            match numbers.first() {
                count if count.is_some_and(|count| *count > MAX_PIECES) || line.len() > 20 => {
                    return Err(invalid());
                }
                Some(count) if numbers.len() as u64 > 2 * count => return Ok(numbers.split_off(1)),
                _ => {}
            }
        }
    }
}

fn number(text: &[u8]) -> io::Result<u64> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(invalid)
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "invalid map of a sparse file")
}
