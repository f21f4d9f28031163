//! Minimal DER (X.690) parsing and encoding, enough to replace fields of a certificate.

use std::fmt::Write;

/// Splits a DER `SEQUENCE` into its elements, each including its header. Returns `None` if the input is
/// not a sequence.
pub(super) fn elements(der: &[u8]) -> Option<Vec<&[u8]>> {
    let (0x30, mut rest) = (*der.first()?, content(der)?) else { return None };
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
    match usize::from(*der.get(1)?) {
        short @ ..0x80 => Some((2, short)),
        long => {
            let bytes = der.get(2..2 + (long & 0x7f)).filter(|bytes| (1..=4).contains(&bytes.len()))?;
            Some((2 + bytes.len(), bytes.iter().fold(0, |size, byte| size << 8 | usize::from(*byte))))
        }
    }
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
    let size = content.len().to_be_bytes();
    let bytes = size.iter().position(|byte| *byte != 0).and_then(|at| size.get(at..)).unwrap_or_default();
    let mut out = vec![tag];
    match content.len() {
        0..0x80 => out.extend(u8::try_from(content.len())),
        _ => {
            out.extend(u8::try_from(bytes.len()).map(|count| count | 0x80));
            out.extend(bytes);
        }
    }
    out.extend(content);
    out
}

pub(super) fn sequence(elements: &[&[u8]]) -> Vec<u8> {
    encode_element(0x30, &elements.concat())
}

/// Converts a PKCS#1 RSA private key to PKCS#8.
pub(super) fn pkcs1_to_pkcs8(key: &[u8]) -> Vec<u8> {
    /// The `AlgorithmIdentifier` of `rsaEncryption`, with null parameters.
    const RSA: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
    sequence(&[&[2, 1, 0], RSA, &encode_element(0x04, key)])
}

/// Encodes a PEM certificate from its `TBSCertificate`, signature algorithm and signature.
pub(super) fn certificate_pem(body: &[u8], algorithm: &[u8], signature: &[u8]) -> String {
    let bits = encode_element(0x03, &[&[0], signature].concat());
    let text = serde_json::json!(k8s_openapi::ByteString(sequence(&[body, algorithm, &bits])));
    let text = text.as_str().unwrap_or_default();
    let mut pem = String::from("-----BEGIN CERTIFICATE-----\n");
    // Base64 is ASCII, so splitting at any byte is safe.
    for line in text.as_bytes().chunks(64) {
        let _ = writeln!(pem, "{}", String::from_utf8_lossy(line));
    }
    pem + "-----END CERTIFICATE-----\n"
}
