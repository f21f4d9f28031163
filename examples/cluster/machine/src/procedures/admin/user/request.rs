//! Builds a PKCS#10 certificate request. `rcgen` cannot, because its subjects have at most one organization.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_cluster_compose::Failure;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData, SigningKey};

const BIT_STRING: u8 = 0x03;
const OBJECT_IDENTIFIER: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const VERSION_1: [u8; 3] = [0x02, 1, 0];
const NO_ATTRIBUTES: [u8; 2] = [0xa0, 0];
const COMMON_NAME: [u8; 3] = [0x55, 4, 3];
const ORGANIZATION: [u8; 3] = [0x55, 4, 10];
const ECDSA_WITH_SHA256: [u8; 8] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];

/// Generates a private key and a request for it, both as PEM.
pub(super) fn generate(user: &str, groups: &[String]) -> Result<(String, String), Failure> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let names = groups.iter().map(|group| name(&ORGANIZATION, group)).chain([name(&COMMON_NAME, user)]);
    let subject = der(SEQUENCE, &[&names.flatten().collect::<Vec<u8>>()]);
    let info = der(SEQUENCE, &[&VERSION_1, &subject, &key.subject_public_key_info(), &NO_ATTRIBUTES]);

    let algorithm = der(SEQUENCE, &[&der(OBJECT_IDENTIFIER, &[&ECDSA_WITH_SHA256])]);
    let request = der(SEQUENCE, &[&info, &algorithm, &der(BIT_STRING, &[&[0], &key.sign(&info)?])]);

    let lines = Vec::from_iter(request.chunks(48).map(|chunk| STANDARD.encode(chunk))).join("\n");
    let pem = format!("-----BEGIN CERTIFICATE REQUEST-----\n{lines}\n-----END CERTIFICATE REQUEST-----\n");
    Ok((key.serialize_pem(), pem))
}

fn name(kind: &[u8], value: &str) -> Vec<u8> {
    der(SET, &[&der(SEQUENCE, &[&der(OBJECT_IDENTIFIER, &[kind]), &der(UTF8_STRING, &[value.as_bytes()])])])
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = Vec::from_iter(content.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0));
    match content.len() {
        short @ 0..0x80 => [vec![tag, short as u8], content].concat(),
        _ => [vec![tag, 0x80 | length.len() as u8], length, content].concat(),
    }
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
