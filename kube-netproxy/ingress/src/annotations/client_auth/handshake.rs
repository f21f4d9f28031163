//! Requests a client certificate in the TLS handshake.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use kube_shared_transport::Verifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::ClientAuth;

/// The most bytes of CA names in a request, which must fit one handshake message.
const MAX_SUBJECT_BYTES: usize = 16 * 1024;

/// Accepts any certificate whose private key the client holds, or none.
#[derive(Debug)]
pub(crate) struct CertificateRequest {
    subjects: Vec<DistinguishedName>,
    signatures: Verifier,
}

impl CertificateRequest {
    /// Creates the request for the rules of one host. Returns `None` if none of them needs a certificate.
    pub(crate) fn new<'a>(rules: impl IntoIterator<Item = &'a ClientAuth>) -> Option<Self> {
        // Many rules share one CA, whose subjects need to be read only once.
        let mut seen = HashSet::new();
        let mut names = BTreeSet::new();
        for rule in rules {
            if rule.requests_certificate() && seen.insert(Arc::as_ptr(&rule.ca)) {
                names.extend(rule.ca.subjects());
            }
        }
        if seen.is_empty() {
            return None;
        }

        // A partial list would make some clients withhold their certificate, while an empty one allows any.
        if names.iter().map(|name| size_of::<u16>() + name.len()).sum::<usize>() > MAX_SUBJECT_BYTES {
            names.clear();
        }
        let subjects = names.into_iter().map(|name| name.to_vec().into()).collect();
        Some(Self { subjects, signatures: Verifier::insecure() })
    }
}

impl ClientCertVerifier for CertificateRequest {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.supported_verify_schemes()
    }
}
