//! Decodes text files strictly. A byte order mark (BOM) selects UTF-8 or UTF-16, and a file without one is UTF-8.
//!
//! Every hand-written file is read through this module. Line endings are left to the parsers. An error names the
//! line, and the caller names the file, as for any other I/O error.
//!
//! ```
//! let powershell = [0xff, 0xfe, b'a', 0, b':', 0];
//! assert_eq!(kube_shared_base::text::decode(powershell)?, "a:");
//! # Ok::<(), std::io::Error>(())
//! ```

#[cfg(test)]
mod tests;

use std::io::{Error, ErrorKind, Result};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use encoding_rs::UTF_8;

use crate::bounded;

const BOM: char = '\u{feff}';
/// A BOM in the other byte order, as UTF-16 decodes it.
const SWAPPED_BOM: char = '\u{fffe}';
/// Two UTF-8 dashes, as UTF-16 decodes them. Every PEM header and YAML document separator has them.
const UTF8_DASHES: char = '\u{2d2d}';

/// Reads a text file of at most 64 MiB.
///
/// # Errors
/// Fails if the file cannot be read, is larger, or [`decode`] fails.
pub fn read(path: impl AsRef<Path>) -> Result<String> {
    decode(bounded::read(path, bounded::MAX_CONFIG_BYTES)?)
}

/// Decodes the contents of a text file. Files that were concatenated, such as a certificate chain, lose the BOM
/// of each part.
///
/// # Errors
/// Returns [`ErrorKind::InvalidData`] for invalid bytes, a NUL, and parts that cannot be read as one text.
pub fn decode(bytes: impl Into<Vec<u8>>) -> Result<String> {
    let bytes: Vec<u8> = bytes.into();
    decode_slice(&bytes)
}

/// Decodes PEM that a configuration gives as base64 `data`, or else as a `file`, for a library that parses the
/// bytes as they are and would skip a certificate behind a BOM. If decoding changes the bytes, the result is
/// stored in `data`.
///
/// Invalid base64 and an unreadable file are left for that library to report.
///
/// # Errors
/// Fails if [`decode`] fails. The error names the file.
pub fn decode_pem_setting(data: &mut Option<String>, file: Option<&Path>) -> Result<()> {
    if let Some(encoded) = data {
        if let Ok(bytes) = STANDARD.decode(&*encoded) {
            *encoded = STANDARD.encode(decode_slice(&bytes)?);
        }
        return Ok(());
    }

    // Only a regular file is read, because the library could not read a pipe a second time.
    let Some(file) = file else { return Ok(()) };
    let Ok(bytes) = bounded::read_regular(file, bounded::MAX_CONFIG_BYTES) else { return Ok(()) };
    let text = decode_slice(&bytes)
        .map_err(|error| Error::new(error.kind(), format!("{}: {error}", file.display())))?;

    // Plain UTF-8 stays in its file, where the library also finds a renewed certificate.
    if text.as_bytes() != bytes {
        *data = Some(STANDARD.encode(text));
    }
    Ok(())
}

fn decode_slice(bytes: &[u8]) -> Result<String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let name = encoding.name();

    if is_malformed {
        let offset = text.find(char::REPLACEMENT_CHARACTER).unwrap_or_default();
        return Err(error_after(&text[..offset], &format!("invalid {name}; save the file as UTF-8")));
    }

    if let Some(offset) = text.find('\0') {
        let problem =
            format!("invalid {name} (a NUL, as in UTF-16 without a byte order mark); save the file as UTF-8");
        return Err(error_after(&text[..offset], &problem));
    }

    // Almost any bytes are valid UTF-16, so a part in another encoding would become a line that parsers skip.
    if encoding != UTF_8
        && let Some(offset) = text.find([SWAPPED_BOM, UTF8_DASHES])
    {
        let problem = format!("invalid {name} (a part has another encoding); save all parts as UTF-8");
        return Err(error_after(&text[..offset], &problem));
    }

    if text.contains(BOM) { strip_inner_boms(&text) } else { Ok(text.into_owned()) }
}

/// Removes the BOMs at the start of lines. One inside a line may be content, as in a JSON string, and stays.
fn strip_inner_boms(text: &str) -> Result<String> {
    let mut stripped = String::with_capacity(text.len());
    for line in text.split_inclusive(['\n', '\r']) {
        let line = line.trim_start_matches(BOM);

        // The previous part lacks its final newline. PEM parsers skip a block whose header does not start a line.
        if line.contains("\u{feff}-----BEGIN ") && line.trim_end().ends_with("-----") {
            return Err(error_after(&stripped, "a PEM header follows a byte order mark inside the line"));
        }
        stripped.push_str(line);
    }
    Ok(stripped)
}

/// Describes a problem that begins where the `valid` text ends.
fn error_after(valid: &str, problem: &str) -> Error {
    let line = valid.matches('\n').count() + 1;
    Error::new(ErrorKind::InvalidData, format!("line {line}: {problem}"))
}
