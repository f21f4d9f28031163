//! Decodes text files as editors and shells save them: UTF-8 or UTF-16, with or without a byte order mark (BOM).
//!
//! Every hand-written file is read through this module. Line endings are left to the parsers.
//!
//! ```
//! let powershell = [0xff, 0xfe, b'a', 0, b':', 0];
//! assert_eq!(kube_shared_base::text::decode(powershell)?, "a:");
//! # Ok::<(), std::io::Error>(())
//! ```

use std::io::{Error, ErrorKind, Result};
use std::path::Path;

use crate::bounded;

const BOM: &str = "\u{feff}";

/// Reads a text file of at most 64 MiB.
///
/// # Errors
/// Fails if the file cannot be read, is larger, or [`decode`] fails.
pub fn read(path: impl AsRef<Path>) -> Result<String> {
    decode(bounded::read(path, bounded::MAX_CONFIG_BYTES)?)
}

/// Reads a file like [`read`], and converts it with [`to_utf8`].
///
/// # Errors
/// Fails if the file cannot be read or is too large.
pub fn read_bytes(path: impl AsRef<Path>) -> Result<Vec<u8>> {
    bounded::read(path, bounded::MAX_CONFIG_BYTES).map(to_utf8)
}

/// Decodes the contents of a text file.
///
/// # Errors
/// Returns [`ErrorKind::InvalidData`] if the text is neither UTF-8 nor UTF-16, with the number of the first
/// invalid line.
pub fn decode(bytes: impl Into<Vec<u8>>) -> Result<String> {
    let bytes = to_utf8(bytes.into());
    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    // NUL bytes indicate UTF-32, or UTF-16 that `>>` has appended to a UTF-8 file.
    let valid = valid.split('\0').next().unwrap_or_default();
    if valid.len() == bytes.len() {
        return Ok(valid.to_owned());
    }
    let line = valid.matches('\n').count() + 1;
    Err(Error::new(ErrorKind::InvalidData, format!("line {line}: invalid UTF-8; save the file as UTF-8")))
}

/// Converts text to UTF-8 without byte order marks, and returns other data unchanged: for files that may be PEM or DER.
#[must_use]
pub fn to_utf8(bytes: Vec<u8>) -> Vec<u8> {
    let text = match bytes[..] {
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => String::from_utf16le(&bytes).map_err(|_| bytes),
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => String::from_utf16be(&bytes).map_err(|_| bytes),
        _ => String::from_utf8(bytes).map_err(std::string::FromUtf8Error::into_bytes),
    };
    match text {
        // Concatenated files, such as a certificate chain, have a BOM at the start of each part.
        Ok(text) => text.trim_start_matches(BOM).replace("\n\u{feff}", "\n").into_bytes(),
        Err(bytes) => bytes.trim_prefix(BOM.as_bytes()).to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "token,jürgen,🦀\r\nsecond\n";

    fn encode(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn utf8_and_utf16_are_decoded_with_and_without_a_bom() {
        for text in [TEXT.to_owned(), format!("{BOM}{TEXT}")] {
            for bytes in [encode(&text, u16::to_le_bytes), encode(&text, u16::to_be_bytes), text.into()] {
                assert_eq!(decode(bytes).unwrap(), TEXT);
            }
        }
        assert_eq!(decode("").unwrap(), "");
    }

    #[test]
    fn bom_is_stripped_from_each_concatenated_file() {
        assert_eq!(decode(format!("{BOM}{TEXT}").repeat(2)).unwrap(), TEXT.repeat(2));
    }

    #[test]
    fn unsupported_encodings_are_rejected_with_line_number() {
        let appended = [b"a: 1\n".to_vec(), encode("b: 2\n", u16::to_le_bytes)].concat();
        let truncated = b"\xff\xfea\0b".to_vec();
        for (bytes, line) in [(b"a\nb\n\xe9".to_vec(), 3), (appended, 2), (truncated, 1)] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.starts_with(&format!("line {line}: invalid UTF-8")), "{error}");
        }
    }

    #[test]
    fn to_utf8_leaves_der_unchanged() {
        let der = vec![0x30, 0x82, 0x01, 0x00, 0xff];
        assert_eq!(to_utf8(der.clone()), der);
    }

    #[test]
    fn text_file_is_limited_to_64_mib() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len((64 << 20) + 1).unwrap();
        assert_eq!(read(&file).unwrap_err().to_string(), "larger than the limit of 64 MiB");
    }
}
