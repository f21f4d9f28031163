//! Requires a client certificate in the handshake, with etcd's revocation lists and allowed names.

use std::collections::HashSet;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertRevocationListError, CertificateError, DigitallySignedStruct, DistinguishedName, Error,
    SignatureScheme,
};
use x509_parser::num_bigint::BigUint;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use crate::Verifier;
use crate::leaf::LeafCertificate;

/// Admits the clients that a [`Verifier`] accepts, unless they are revoked or lack an allowed name.
#[derive(Debug)]
pub struct ClientVerifier {
    verifier: Verifier,
    /// The issuer and the serial number of each revoked certificate.
    revoked: HashSet<(Vec<u8>, BigUint)>,
    common_names: Vec<String>,
    hosts: Vec<ServerName<'static>>,
}

impl ClientVerifier {
    /// Creates a verifier that revokes nothing and allows every name.
    pub fn new(verifier: Verifier) -> Self {
        Self { verifier, revoked: HashSet::new(), common_names: Vec::new(), hosts: Vec::new() }
    }

    /// Rejects every chain with a certificate on one of `lists`. The lists are trusted as configuration: their
    /// signatures and dates are not checked.
    ///
    /// # Errors
    /// Fails if a list is malformed.
    pub fn with_revocation_lists(
        mut self,
        lists: &[CertificateRevocationListDer<'_>],
    ) -> Result<Self, Error> {
        for der in lists {
            let Ok(([], list)) = parse_x509_crl(der) else {
                return Err(CertRevocationListError::ParseError.into());
            };
            for entry in list.iter_revoked_certificates() {
                self.revoked.insert((list.issuer().as_raw().to_vec(), entry.serial().clone()));
            }
        }
        Ok(self)
    }

    /// Requires one of `common_names`, or a certificate for one of `hosts`, unless both are empty.
    #[must_use]
    pub fn with_allowed_names(self, common_names: Vec<String>, hosts: Vec<ServerName<'static>>) -> Self {
        Self { common_names, hosts, ..self }
    }

    fn is_revoked(&self, der: &CertificateDer<'_>) -> bool {
        parse_x509_certificate(der).is_ok_and(|(_, certificate)| {
            self.revoked.contains(&(certificate.issuer().as_raw().to_vec(), certificate.serial.clone()))
        })
    }

    fn has_allowed_name(&self, der: &CertificateDer<'_>) -> Result<bool, Error> {
        if self.common_names.is_empty() && self.hosts.is_empty() {
            return Ok(true);
        }

        let leaf = LeafCertificate::parse(der)?;
        // Of several common names, Go takes the last.
        let common_name =
            leaf.original.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
        let parsed = ParsedCertificate::try_from(&leaf.der)?;
        Ok(self.common_names.iter().any(|allowed| Some(allowed.as_str()) == common_name)
            || self.hosts.iter().any(|host| verify_server_name(&parsed, host).is_ok()))
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verifier.verify_client(leaf, intermediates, now)?;
        if self.is_revoked(leaf) || intermediates.iter().any(|der| self.is_revoked(der)) {
            return Err(CertificateError::Revoked.into());
        }
        if !self.has_allowed_name(leaf)? {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests;
