//! Servers' certificates.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};

/// Verifies server certificates as Go does: a certificate is accepted if a trusted CA signed it, or if it is itself in
/// the trust store.
///
/// rustls alone rejects the second kind if it has `CA:TRUE`, as the output of `openssl req -x509` does. Name, validity
/// period, extended key usage and the handshake signature are checked for both kinds.
#[derive(Debug)]
pub struct Verifier {
    /// `None` believes everybody.
    trusted: Option<(RootCertStore, Vec<CertificateDer<'static>>)>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Trusts these certificates only. Those that cannot be parsed are left out.
    pub fn new(trusted: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        let (mut roots, certificates) = (RootCertStore::empty(), Vec::from_iter(trusted));
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self { trusted: Some((roots, certificates)), ..Self::insecure() }
    }

    /// Trusts the operating system's certificates, which are read now, and these. Blocks.
    pub fn with_system_roots(more: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        Self::new(rustls_native_certs::load_native_certs().certs.into_iter().chain(more))
    }

    /// Accepts any certificate whose private key the server holds, like `InsecureSkipVerify`.
    pub fn insecure() -> Self {
        Self { trusted: None, algorithms: ring::default_provider().signature_verification_algorithms }
    }

    /// A rustls client config builder with this verifier, which lacks only client authentication.
    ///
    /// # Errors
    /// If rustls was built without a usable version of TLS.
    pub fn client_config(self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        Ok(builder
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self)))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some((roots, certificates)) = &self.trusted {
            let parsed = ParsedCertificate::try_from(leaf)?;
            match certificates.iter().any(|trusted| trusted == leaf) {
                true => check_alone(leaf, now)?,
                false => verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    roots,
                    intermediates,
                    now,
                    self.algorithms.all,
                )
                .map_err(|error| unknown_if_self_signed(error, leaf))?,
            }
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Checks dates and purpose of a certificate that is trusted as it is.
fn check_alone(leaf: &CertificateDer<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let (_, certificate) =
        x509_parser::parse_x509_certificate(leaf).map_err(|_| CertificateError::BadEncoding)?;
    let (validity, now) = (certificate.validity(), i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
    match certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)? {
        _ if now < validity.not_before.timestamp() => Err(CertificateError::NotValidYet),
        _ if now > validity.not_after.timestamp() => Err(CertificateError::Expired),
        Some(usage) if !usage.value.server_auth && !usage.value.any => Err(CertificateError::InvalidPurpose),
        _ => Ok(()),
    }
}

/// The cure for a self-signed certificate is to trust it, which `CaUsedAsEndEntity` does not say.
fn unknown_if_self_signed(error: Error, leaf: &CertificateDer<'_>) -> Error {
    match x509_parser::parse_x509_certificate(leaf) {
        Ok((_, certificate)) if certificate.issuer() == certificate.subject() => {
            CertificateError::UnknownIssuer.into()
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests;
