//! Builds a PKCS#10 certificate request. `rcgen` cannot, because its subjects have at most one organization.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_cluster_compose::Failure;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData, SigningKey};

// The ASN.1 tags.
const BIT_STRING: u8 = 0x03;
const OBJECT_IDENTIFIER: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;

// The encoded fields that are the same in every request.
const VERSION_1: [u8; 3] = [0x02, 1, 0];
const NO_ATTRIBUTES: [u8; 2] = [0xa0, 0];

// The object identifiers 2.5.4.3, 2.5.4.10 and 1.2.840.10045.4.3.2.
const COMMON_NAME: [u8; 3] = [0x55, 4, 3];
const ORGANIZATION: [u8; 3] = [0x55, 4, 10];
const ECDSA_WITH_SHA256: [u8; 8] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];

/// The first byte of a bit string that consists of whole bytes.
const NO_UNUSED_BITS: [u8; 1] = [0];
/// The bit of a length's first byte that marks the long form, in which the other bits count the bytes that follow.
const LONG_FORM: u8 = 0x80;
/// The number of bytes that fill a PEM line of 64 characters.
const BYTES_PER_LINE: usize = 48;

/// Generates a private key and a request for it (RFC 2986), both as PEM.
pub(super) fn generate(user: &str, groups: &[String]) -> Result<(String, String), Failure> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;

    // Kubernetes takes the groups from the organizations, and the user from the common name.
    let mut names = Vec::new();
    for group in groups {
        names.extend(relative_name(&ORGANIZATION, group));
    }
    names.extend(relative_name(&COMMON_NAME, user));
    let subject = der(SEQUENCE, &[&names]);
    let info = der(SEQUENCE, &[&VERSION_1, &subject, &key.subject_public_key_info(), &NO_ATTRIBUTES]);

    let algorithm = der(SEQUENCE, &[&der(OBJECT_IDENTIFIER, &[&ECDSA_WITH_SHA256])]);
    let signature = der(BIT_STRING, &[&NO_UNUSED_BITS, &key.sign(&info)?]);
    let request = der(SEQUENCE, &[&info, &algorithm, &signature]);

    let lines: Vec<_> = request.chunks(BYTES_PER_LINE).map(|chunk| STANDARD.encode(chunk)).collect();
    let body = lines.join("\n");
    let pem = format!("-----BEGIN CERTIFICATE REQUEST-----\n{body}\n-----END CERTIFICATE REQUEST-----\n");
    Ok((key.serialize_pem(), pem))
}

/// Encodes a relative distinguished name with one attribute.
fn relative_name(attribute_type: &[u8], value: &str) -> Vec<u8> {
    let attribute_type = der(OBJECT_IDENTIFIER, &[attribute_type]);
    let value = der(UTF8_STRING, &[value.as_bytes()]);
    let attribute = der(SEQUENCE, &[&attribute_type, &value]);
    der(SET, &[&attribute])
}

/// Encodes a DER value whose content is the concatenation of `parts`.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let mut encoded = vec![tag];

    if content.len() < usize::from(LONG_FORM) {
        encoded.push(content.len() as u8);
    } else {
        let length: Vec<_> = content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
        encoded.push(LONG_FORM | length.len() as u8);
        encoded.extend(length);
    }

    encoded.extend(content);
    encoded
}

#[cfg(test)]
mod tests {
    use x509_parser::prelude::{FromDer, X509CertificationRequest};

    use super::*;

    #[test]
    fn certificate_request_is_signed_and_has_every_group() {
        let groups = ["dev".to_owned(), "ops".to_owned(), "x".repeat(300)];
        let (_, text) = generate("zoë", &groups).unwrap();
        let (_, pem) = x509_parser::pem::parse_x509_pem(text.as_bytes()).unwrap();
        let (_, request) = X509CertificationRequest::from_der(&pem.contents).unwrap();
        request.verify_signature().unwrap();
        let subject = &request.certification_request_info.subject;
        assert_eq!(Vec::from_iter(subject.iter_organization().map(|group| group.as_str().unwrap())), groups);
        assert_eq!(subject.iter_common_name().next().unwrap().as_str().unwrap(), "zoë");
    }
}
