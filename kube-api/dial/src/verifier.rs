//! Peers' certificates.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_name};
use rustls::crypto::{ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, ConfigBuilder, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::ecdsa::algorithms;
use crate::leaf::Leaf;
use crate::trust::{Peer, Trust};

/// Verifies certificates as Go does: one is accepted if a trusted CA signed it, or if it is itself in the trust store.
///
/// Unlike rustls alone it takes a peer's certificate of version 1 or with `CA:TRUE`, as OpenSSL makes them by default, and
/// ECDSA with P-521 or SHA-512. It is stricter about the trust store: a certificate there signs others only if it is a CA and
/// within its validity period. Name, dates, extended key usage and the handshake signature are always checked.
#[derive(Debug, Clone)]
pub struct Verifier {
    /// `None` believes every server.
    trust: Option<Arc<Trust>>,
}

impl Verifier {
    /// Trusts these certificates only. Those that cannot be parsed are left out.
    pub fn new(trusted: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        Self { trust: Some(Arc::new(Trust::new(trusted))) }
    }

    /// Trusts the operating system's certificates, which are read now, and these. Blocks.
    pub fn with_system_roots(more: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        Self::new(rustls_native_certs::load_native_certs().certs.into_iter().chain(more))
    }

    /// Accepts any certificate whose private key the server holds, like `InsecureSkipVerify`.
    pub fn insecure() -> Self {
        Self { trust: None }
    }

    /// The subjects of the trusted certificates, which a server names when it asks for a client's.
    pub fn subjects(&self) -> &[DistinguishedName] {
        self.trust.as_ref().map_or(&[], |trust| &trust.subjects)
    }

    /// Verifies a client's certificate. That the client holds its key is a matter of the handshake, whose signatures the methods of
    /// [`ServerCertVerifier`] verify for either end.
    ///
    /// # Errors
    /// Why it is not accepted. An [insecure](Self::insecure) verifier accepts no client.
    pub fn verify_client(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        self.trust.clone().unwrap_or_default().verify((leaf, intermediates), Peer::Client, now)?;
        Ok(())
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
        if let Some(trust) = &self.trust {
            let leaf = trust.verify((leaf, intermediates), Peer::Server, now)?;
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
        verify_tls12_signature(message, &Leaf::parse(certificate)?.der, signature, &algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &Leaf::parse(certificate)?.der, signature, &algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}

#[cfg(test)]
mod tests;
