use std::sync::Arc;

use kube_api_dial::Verifier;
use kube_api_pki::pki::Identity;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use super::clients::Clients;

/// Why a TLS configuration could not be made.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A certificate or key is not PEM.
    #[error("{what} is not PEM")]
    Pem {
        /// Which one.
        what: &'static str,
    },
    /// Whoever has a certificate as a client could pass for a front proxy.
    #[error("the front proxy CA must differ from the client CA")]
    SharedAuthority,
    /// The parts do not fit together.
    #[error("the certificate, its key and the client CA do not form a valid TLS configuration")]
    Mismatch(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// A server's TLS configuration: its identity, and the CA (PEM) of client certificates, which stay optional. Offers HTTP/2
/// and HTTP/1.1.
///
/// # Errors
/// [`TlsError`] if the PEM texts are malformed or do not belong together.
pub fn tls_config(identity: &Identity, client_ca_pem: &str) -> Result<Arc<rustls::ServerConfig>, TlsError> {
    TlsLimits::default().config(identity, client_ca_pem)
}

static NEWEST: &[&SupportedProtocolVersion] = &[&TLS13];

/// What clients may use of TLS.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct TlsLimits {
    /// TLS 1.3 alone. Default: 1.2 will do.
    pub only_newest: bool,
    /// Cipher suites for TLS 1.2, as their registry names them (`TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256`). Default: none, which allows all
    /// that are safe; others never are used.
    pub cipher_suites: Vec<String>,
}

impl TlsLimits {
    /// [`tls_config`] for clients who keep to these limits.
    ///
    /// # Errors
    /// As that.
    pub fn config(
        &self,
        identity: &Identity,
        client_ca_pem: &str,
    ) -> Result<Arc<rustls::ServerConfig>, TlsError> {
        let certs = certificates(&identity.cert_pem, "the serving certificate")?;
        let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())
            .map_err(|_| TlsError::Pem { what: "the serving key" })?;
        let certified = CertifiedKey::from_der(certs, key, &default_provider()).map_err(mismatch)?;
        limited(Arc::new(SingleCertAndKey::from(certified)), client_ca_pem, self)
    }

    fn versions(&self) -> &'static [&'static SupportedProtocolVersion] {
        if self.only_newest { NEWEST } else { rustls::DEFAULT_VERSIONS }
    }

    fn allow(&self, suite: &SupportedCipherSuite) -> bool {
        let is_named = |name: &String| *name == format!("{:?}", suite.suite());
        self.cipher_suites.is_empty() || suite.tls13().is_some() || self.cipher_suites.iter().any(is_named)
    }
}

/// [`tls_config`] for a server whose certificate changes while it runs: `certificates` is asked at each handshake.
///
/// # Errors
/// [`TlsError`] if the CA is malformed.
pub fn tls_config_with(
    certificates: Arc<dyn ResolvesServerCert>,
    client_ca_pem: &str,
) -> Result<Arc<rustls::ServerConfig>, TlsError> {
    limited(certificates, client_ca_pem, &TlsLimits::default())
}

fn limited(
    certificates: Arc<dyn ResolvesServerCert>,
    client_ca_pem: &str,
    limits: &TlsLimits,
) -> Result<Arc<rustls::ServerConfig>, TlsError> {
    let verifier = Arc::new(Clients(verifier(self::certificates(client_ca_pem, "the client CA")?)?));
    // The provider is named, never a process-wide default: a library must not choose for its user.
    let mut provider = default_provider();
    provider.cipher_suites.retain(|suite| limits.allow(suite));
    let provider = Arc::new(provider);
    let builder =
        rustls::ServerConfig::builder_with_provider(provider).with_protocol_versions(limits.versions());
    let builder = builder.map_err(mismatch)?.with_client_cert_verifier(verifier);
    let mut config = builder.with_cert_resolver(certificates);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Trusts these certificates, of which none may be malformed.
pub(super) fn verifier(trusted: Vec<CertificateDer<'static>>) -> Result<Verifier, TlsError> {
    let (count, verifier) = (trusted.len(), Verifier::new(trusted));
    if verifier.subjects().len() == count { Ok(verifier) } else { Err(mismatch("malformed CA certificate")) }
}

fn mismatch(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> TlsError {
    TlsError::Mismatch(error.into())
}

pub(super) fn certificates(pem: &str, what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match parsed {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err(TlsError::Pem { what }),
    }
}
