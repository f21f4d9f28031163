//! Decodes standard, padded base64 like Go: line breaks are skipped, and the unused bits of the last
//! character may be set.

use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};

const LENIENT: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// The input is not valid base64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("illegal base64 data at input byte {0}")]
pub struct Error(usize);

/// Decodes a base64 string.
///
/// # Errors
/// Fails if the input has a character outside the alphabet, or its padding is missing or misplaced.
pub fn decode(text: &str) -> Result<Vec<u8>, Error> {
    // Input without line breaks is decoded without a copy.
    if let Ok(bytes) = LENIENT.decode(text) {
        return Ok(bytes);
    }
    LENIENT.decode(text.replace(['\r', '\n'], "")).map_err(|_| Error(error_offset(text)))
}

/// Returns the offset of the first byte outside the alphabet, or else that of the incomplete last group of four.
fn error_offset(text: &str) -> usize {
    let invalid = text.bytes().position(|byte| !byte.is_ascii_alphanumeric() && !b"+/\r\n".contains(&byte));
    invalid.unwrap_or(text.len() / 4 * 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_ignores_line_breaks_and_trailing_bits() {
        for text in ["YQ==", "YR==", "Y\r\nQ=\n=\n"] {
            assert_eq!(decode(text), Ok(b"a".to_vec()), "{text:?}");
        }
        for (text, at) in [("YQ", 0), ("YWJjYQ", 4), ("Y Q==", 1), ("-_-_", 0)] {
            assert_eq!(decode(text), Err(Error(at)), "{text:?}");
        }
    }
}
