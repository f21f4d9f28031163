//! Verifies an endpoint's certificate as a BackendTLSPolicy specifies.

use std::cmp::Ordering;
use std::sync::LazyLock;

use kube_shared_transport::Verifier;
use ring::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use x509_parser::extensions::GeneralName;

use crate::resources::gateway_api::SubjectAltName;

static SYSTEM_ROOTS: LazyLock<Verifier> = LazyLock::new(|| Verifier::with_system_roots([]));

/// The requirements on an endpoint's certificate. Pooled connections are shared only among equal values.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServerValidation {
    pub(crate) trusted: TrustedCas,
    /// The certificate must have one of these names or, if there are none, the connection's server name.
    pub(crate) names: Vec<SubjectAltName>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TrustedCas {
    System,
    Bundles(Vec<CaBundle>),
}

/// Parsed CA certificates, which are compared by the digest of their PEM text.
#[derive(Debug, Clone)]
pub(crate) struct CaBundle {
    digest: Vec<u8>,
    verifier: Verifier,
}

impl CaBundle {
    /// Returns `None` if the text is malformed or has no certificate.
    pub(crate) fn parse(pem: &[u8]) -> Option<Self> {
        let certificates: Vec<CertificateDer<'static>> = crate::protocol::pem::parse_all(pem)?;
        let verifier = Verifier::new(certificates);
        if verifier.subjects().is_empty() {
            return None;
        }
        Some(Self { digest: digest(&SHA256, pem).as_ref().to_vec(), verifier })
    }
}

impl Ord for CaBundle {
    fn cmp(&self, other: &Self) -> Ordering {
        self.digest.cmp(&other.digest)
    }
}

impl PartialOrd for CaBundle {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for CaBundle {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl Eq for CaBundle {}

impl ServerValidation {
    fn verifiers(&self) -> Vec<&Verifier> {
        match &self.trusted {
            TrustedCas::System => vec![&*SYSTEM_ROOTS],
            TrustedCas::Bundles(bundles) => bundles.iter().map(|bundle| &bundle.verifier).collect(),
        }
    }

    fn check_names(&self, leaf: &CertificateDer<'_>) -> Result<ServerCertVerified, Error> {
        let (_, leaf) =
            x509_parser::parse_x509_certificate(leaf).map_err(|_| CertificateError::BadEncoding)?;
        let extension = leaf.subject_alternative_name().map_err(|_| CertificateError::BadEncoding)?;
        let mut presented = extension.iter().flat_map(|extension| &extension.value.general_names);
        if presented.any(|presented| self.names.iter().any(|expected| name_matches(expected, presented))) {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::NotValidForName.into())
        }
    }
}

impl ServerCertVerifier for ServerValidation {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let mut failure = CertificateError::UnknownIssuer.into();
        for verifier in self.verifiers() {
            match verifier.verify_server_cert(leaf, intermediates, name, ocsp, now) {
                Ok(verified) if self.names.is_empty() => return Ok(verified),
                Ok(_) => return self.check_names(leaf),
                // The server name is checked last, so this error also means that the chain is trusted.
                Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }))
                    if !self.names.is_empty() =>
                {
                    return self.check_names(leaf);
                }
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Verifier::insecure().verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Verifier::insecure().verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        Verifier::insecure().supported_verify_schemes()
    }
}

fn name_matches(expected: &SubjectAltName, presented: &GeneralName<'_>) -> bool {
    match (presented, &expected.hostname) {
        (GeneralName::DNSName(name), Some(host)) => covers(name, host) || covers(host, name),
        (GeneralName::URI(uri), _) => expected.uri.as_deref() == Some(*uri),
        _ => false,
    }
}

/// Whether `pattern` is `name`, or a wildcard for its first label.
fn covers(pattern: &str, name: &str) -> bool {
    match (pattern.strip_prefix("*."), name.split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
        _ => pattern.eq_ignore_ascii_case(name),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, SanType};
    use serde_json::json;

    use super::*;

    fn certificate() -> rcgen::Certificate {
        let mut params = CertificateParams::new(["a.test".to_owned(), "*.b.test".to_owned()]).unwrap();
        params.subject_alt_names.push(SanType::URI("spiffe://test/a".try_into().unwrap()));
        params.self_signed(&KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap()).unwrap()
    }

    #[test]
    fn backend_certificate_needs_trusted_ca_and_expected_name() {
        let served = certificate();
        let other = certificate();
        for (trusted, server_name, names, expected) in [
            (vec![&served], "a.test", json!([]), true),
            (vec![&other, &served], "x.b.test", json!([]), true),
            (vec![&served], "c.test", json!([]), false),
            (vec![&other], "a.test", json!([]), false),
            (vec![], "a.test", json!([]), false),
            (vec![&served], "c.test", json!([{"uri": "spiffe://test/a"}]), true),
            (vec![&other], "c.test", json!([{"uri": "spiffe://test/a"}]), false),
            (vec![&served], "c.test", json!([{"hostname": "c.test"}, {"hostname": "x.b.test"}]), true),
            (vec![&served], "a.test", json!([{"hostname": "x.y.b.test"}, {"uri": "spiffe://test/b"}]), false),
        ] {
            let bundles = trusted.iter().map(|ca| CaBundle::parse(ca.pem().as_bytes()).unwrap()).collect();
            let validation = ServerValidation {
                trusted: TrustedCas::Bundles(bundles),
                names: serde_json::from_value(names.clone()).unwrap(),
            };
            let name = server_name.try_into().unwrap();
            let verified = validation.verify_server_cert(served.der(), &[], &name, &[], UnixTime::now());
            assert_eq!(verified.is_ok(), expected, "{server_name} {names}");
        }
    }
}
