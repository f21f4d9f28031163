//! Minimal DER (X.690) parsing and encoding, enough to replace fields of a certificate.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const SEQUENCE: u8 = 0x30;
/// The bit of a header's second byte that says that the byte counts the length's bytes, instead of being the length.
const LONG_FORM: u8 = 0x80;
const MAX_LENGTH_BYTES: usize = 4;
const PEM_LINE_LEN: usize = 64;

/// Splits a DER `SEQUENCE` into its elements, each including its header. Returns `None` if the input is
/// not a sequence.
pub(super) fn elements(der: &[u8]) -> Option<Vec<&[u8]>> {
    if der.first() != Some(&SEQUENCE) {
        return None;
    }

    let mut rest = content(der)?;
    let mut found = Vec::new();
    while !rest.is_empty() {
        let size = rest.len() - skip_element(rest)?.len();
        found.push(rest.get(..size)?);
        rest = rest.get(size..)?;
    }
    Some(found)
}

/// Parses a DER header into the offset and length of the content.
fn parse_header(der: &[u8]) -> Option<(usize, usize)> {
    let first = *der.get(1)?;
    if first < LONG_FORM {
        return Some((2, usize::from(first)));
    }

    let count = usize::from(first - LONG_FORM);
    if !(1..=MAX_LENGTH_BYTES).contains(&count) {
        return None;
    }

    let mut length = 0;
    for byte in der.get(2..2 + count)? {
        length = length << 8 | usize::from(*byte);
    }
    Some((2 + count, length))
}

fn content(der: &[u8]) -> Option<&[u8]> {
    let (start, size) = parse_header(der)?;
    der.get(start..start.checked_add(size)?)
}

fn skip_element(der: &[u8]) -> Option<&[u8]> {
    let (start, size) = parse_header(der)?;
    der.get(start.checked_add(size)?..)
}

fn encode_element(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut out = vec![tag];
    match u8::try_from(content.len()) {
        Ok(length) if length < LONG_FORM => out.push(length),
        _ => {
            // DER requires the shortest encoding of a length.
            let length: Vec<u8> =
                content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
            out.push(LONG_FORM | length.len() as u8);
            out.extend(length);
        }
    }
    out.extend(content);
    out
}

pub(super) fn sequence(elements: &[&[u8]]) -> Vec<u8> {
    encode_element(SEQUENCE, &elements.concat())
}

/// Converts a PKCS#1 RSA private key to PKCS#8.
pub(super) fn pkcs1_to_pkcs8(key: &[u8]) -> Vec<u8> {
    /// The `AlgorithmIdentifier` of `rsaEncryption`, with null parameters.
    const RSA: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
    /// The `INTEGER` 0.
    const VERSION: &[u8] = &[2, 1, 0];

    sequence(&[VERSION, RSA, &encode_element(OCTET_STRING, key)])
}

/// Encodes a PEM certificate from its `TBSCertificate`, signature algorithm and signature.
pub(super) fn certificate_pem(body: &[u8], algorithm: &[u8], signature: &[u8]) -> String {
    // A bit string starts with the number of unused bits in its last byte.
    let bits = encode_element(BIT_STRING, &[&[0], signature].concat());
    let text = STANDARD.encode(sequence(&[body, algorithm, &bits]));

    let mut pem = String::from("-----BEGIN CERTIFICATE-----\n");
    // Base64 is ASCII, so splitting at any byte is safe.
    for line in text.as_bytes().chunks(PEM_LINE_LEN) {
        pem.push_str(&String::from_utf8_lossy(line));
        pem.push('\n');
    }
    pem + "-----END CERTIFICATE-----\n"
}
