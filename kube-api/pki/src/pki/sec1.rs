//! Converts elliptic curve keys from PKCS#8 (RFC 5958) to SEC1 (RFC 5915), for kubeconfigs.
//!
//! Some clients, such as fabric8 for Java, choose the algorithm by the PEM label, and take `PRIVATE KEY` for RSA.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::pem::parse_x509_pem;

/// The content of the object identifier `id-ecPublicKey`, 1.2.840.10045.2.1.
const EC_PUBLIC_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
const SEQUENCE: u8 = 0x30;
/// The tag of the `parameters` field of an `ECPrivateKey`, which names the curve.
const PARAMETERS: u8 = 0xa0;
const PEM_LINE_BYTES: usize = 48;

/// Returns a PKCS#8 elliptic curve key as `EC PRIVATE KEY`, and any other text unchanged.
pub(super) fn to_sec1(key_pem: &str) -> String {
    if let Ok((_, pem)) = parse_x509_pem(key_pem.as_bytes())
        && pem.label == "PRIVATE KEY"
        && let Some(der) = ec_private_key(&pem.contents)
    {
        let lines: Vec<String> = der.chunks(PEM_LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
        format!("-----BEGIN EC PRIVATE KEY-----\n{}\n-----END EC PRIVATE KEY-----\n", lines.join("\n"))
    } else {
        key_pem.to_owned()
    }
}

/// Extracts the `ECPrivateKey`, and adds the curve, which PKCS#8 keeps outside of it.
fn ec_private_key(pkcs8: &[u8]) -> Option<Vec<u8>> {
    // PrivateKeyInfo ::= SEQUENCE { version, privateKeyAlgorithm, privateKey, attributes OPTIONAL }
    let (fields, _) = split_element(pkcs8)?;
    let (_version, rest) = split_element(fields)?;
    let (algorithm, rest) = split_element(rest)?;
    let (key, _attributes) = split_element(rest)?;

    let (identifier, curve) = split_element(algorithm)?;
    if identifier != EC_PUBLIC_KEY {
        return None;
    }

    // ECPrivateKey ::= SEQUENCE { version, privateKey, parameters OPTIONAL, publicKey OPTIONAL }
    let (key_fields, _) = split_element(key)?;
    let (_version, rest) = split_element(key_fields)?;
    let (_scalar, optional) = split_element(rest)?;
    if optional.first() == Some(&PARAMETERS) {
        return Some(key.to_vec());
    }

    let required = key_fields.strip_suffix(optional)?;
    let parameters = encode_element(PARAMETERS, curve)?;
    encode_element(SEQUENCE, &[required, &parameters, optional].concat())
}

/// Returns the content of the first DER element, and the bytes after that element.
fn split_element(der: &[u8]) -> Option<(&[u8], &[u8])> {
    Any::from_der(der).ok().map(|(rest, element)| (element.data, rest))
}

/// Encodes a DER element of less than 256 bytes, which is enough for P-521.
fn encode_element(tag: u8, content: &[u8]) -> Option<Vec<u8>> {
    // From 128 on, DER first gives the number of length bytes, with the high bit set.
    let header = match u8::try_from(content.len()).ok()? {
        length @ ..0x80 => vec![tag, length],
        length => vec![tag, 0x81, length],
    };
    Some([&header, content].concat())
}

#[cfg(test)]
mod tests {
    use rcgen::KeyPair;

    use super::*;

    const P256_PKCS8: &str = "\
-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgHSchXQ/9FxPOo5gT
kxWt+SZiQxoJzQ0z12kJVP3At46hRANCAAS9N2mCOId0+KLkQomBUOlt6oBaT1J9
DKWv9k+T8lnk5856AziP/MUAdopnNhczihZShERIk66BXXgdbHL2+X91
-----END PRIVATE KEY-----
";
    const P256_SEC1: &str = "\
-----BEGIN EC PRIVATE KEY-----
MHcCAQEEIB0nIV0P/RcTzqOYE5MVrfkmYkMaCc0NM9dpCVT9wLeOoAoGCCqGSM49
AwEHoUQDQgAEvTdpgjiHdPii5EKJgVDpbeqAWk9SfQylr/ZPk/JZ5OfOegM4j/zF
AHaKZzYXM4oWUoRESJOugV14HWxy9vl/dQ==
-----END EC PRIVATE KEY-----
";
    const P521_PKCS8: &str = "\
-----BEGIN PRIVATE KEY-----
MIHuAgEAMBAGByqGSM49AgEGBSuBBAAjBIHWMIHTAgEBBEIBqbZKg54Xa1mEgOT6
syrGHdc/AFlWSKzvn2aP07JWF5OLVXkzyIRNHlvOHzFOxADI+nDcZvm3EY0eNvwo
wy+mku6hgYkDgYYABAFqOHatnf1LWFQ8j7XoLxnL9Y1TsLCsxXc1Ktbk0Oo2Y6Uo
/v2ZkDRxP2JC2uczC5JqKQE6zNHOZaYa7/ufiDnh7QCu+WPJWHj1GtFW/z4eQ3CB
Iri60DBRAghZzg49DLZVT2nJBLyTaBr8/B5LMEmzTfksPjnVWQZ1x4QyP2W8ELk+
eA==
-----END PRIVATE KEY-----
";
    const P521_SEC1: &str = "\
-----BEGIN EC PRIVATE KEY-----
MIHcAgEBBEIBqbZKg54Xa1mEgOT6syrGHdc/AFlWSKzvn2aP07JWF5OLVXkzyIRN
HlvOHzFOxADI+nDcZvm3EY0eNvwowy+mku6gBwYFK4EEACOhgYkDgYYABAFqOHat
nf1LWFQ8j7XoLxnL9Y1TsLCsxXc1Ktbk0Oo2Y6Uo/v2ZkDRxP2JC2uczC5JqKQE6
zNHOZaYa7/ufiDnh7QCu+WPJWHj1GtFW/z4eQ3CBIri60DBRAghZzg49DLZVT2nJ
BLyTaBr8/B5LMEmzTfksPjnVWQZ1x4QyP2W8ELk+eA==
-----END EC PRIVATE KEY-----
";

    #[test]
    fn sec1_conversion_matches_openssl() {
        assert_eq!(to_sec1(P256_PKCS8), P256_SEC1);
        assert_eq!(to_sec1(P521_PKCS8), P521_SEC1);
    }

    #[test]
    fn sec1_conversion_leaves_other_keys_unchanged() {
        let ed25519 = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().serialize_pem();
        let truncated = "-----BEGIN PRIVATE KEY-----\nMIGHAgEA\n-----END PRIVATE KEY-----\n";
        for key in [ed25519.as_str(), P256_SEC1, truncated, ""] {
            assert_eq!(to_sec1(key), key);
        }
    }
}
