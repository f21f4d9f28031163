//! Verifies the TLS certificates of servers and clients.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, ConfigBuilder, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::ecdsa::algorithms;
use crate::leaf::LeafCertificate;
use crate::trust_store::{TlsPeerSide, TrustStore};

/// Verifies certificates as Go does: a certificate is accepted if a trusted CA signed it, or if it is itself
/// in the trust store.
///
/// Unlike plain rustls, this accepts leaf certificates of X.509 version 1 or with `CA:TRUE`, which OpenSSL
/// creates by default, and ECDSA with P-521 or SHA-512. It is stricter about the trust store: a trusted
/// certificate can sign others only if it is a CA and within its validity period. The host name, validity
/// period, extended key usage and handshake signature are always checked.
#[derive(Debug, Clone)]
pub struct Verifier {
    /// The trust store; `None` skips the verification of server certificates.
    trust_store: Option<Arc<TrustStore>>,
}

impl Verifier {
    /// Creates a verifier that trusts only these certificates. Certificates that cannot be parsed are skipped,
    /// as Kubernetes does in a CA bundle.
    pub fn new(trusted: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        Self { trust_store: Some(Arc::new(TrustStore::new(trusted))) }
    }

    /// Like [`Verifier::new`], but fails if a certificate cannot be parsed, as etcd does.
    pub fn try_new(trusted: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        for certificate in &trusted {
            LeafCertificate::parse(certificate)?;
        }
        Ok(Self::new(trusted))
    }

    /// Creates a verifier that trusts the system's root certificates and `extra`. Blocks while loading the
    /// system's roots.
    pub fn with_system_roots(extra: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        Self::new(rustls_native_certs::load_native_certs().certs.into_iter().chain(extra))
    }

    /// Accepts any certificate whose private key the server holds, like `InsecureSkipVerify`.
    pub fn insecure() -> Self {
        Self { trust_store: None }
    }

    /// Returns the subjects of the trusted certificates, which a server lists when it requests a client
    /// certificate.
    pub fn subjects(&self) -> &[DistinguishedName] {
        self.trust_store.as_ref().map_or(&[], |trust| &trust.subjects)
    }

    /// Verifies a client's certificate chain. The handshake proves that the client holds the private key; the
    /// methods of [`ServerCertVerifier`] verify handshake signatures for both clients and servers.
    ///
    /// # Errors
    /// Fails if the certificate is not accepted. An [insecure](Self::insecure) verifier rejects every client.
    pub fn verify_client(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        // For clients, an insecure verifier has an empty trust store.
        let trust = self.trust_store.clone().unwrap_or_default();
        trust.verify(leaf, intermediates, TlsPeerSide::Client, now)?;
        Ok(())
    }

    /// Returns a rustls client config builder that uses this verifier; only client authentication remains to
    /// be configured.
    ///
    /// # Errors
    /// Fails if the [crypto provider](crate::crypto_provider) supports no TLS version.
    pub fn client_config(self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
        let builder = ClientConfig::builder_with_provider(Arc::new(crate::crypto_provider()));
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
        if let Some(trust) = &self.trust_store {
            let leaf = trust.verify(leaf, intermediates, TlsPeerSide::Server, now)?;
            verify_server_name(&ParsedCertificate::try_from(&leaf.der)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &LeafCertificate::parse(certificate)?.der, signature, &algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &LeafCertificate::parse(certificate)?.der, signature, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

#[cfg(test)]
mod tests;
