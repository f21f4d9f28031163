//! Builds the serving TLS configuration from PEM data.

use std::sync::Arc;

use kube_api_pki::pki::Identity;
use kube_shared_transport::{Verifier, crypto_provider};
use rustls::pki_types::pem::{Error as PemError, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{NamedGroup, SupportedCipherSuite, SupportedProtocolVersion};

use super::client_auth::OptionalClientVerifier;

static TLS13_ONLY: &[&SupportedProtocolVersion] = &[&TLS13];

/// An error from building a TLS configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A certificate or key is not valid PEM.
    #[error("{what} is not PEM")]
    Pem {
        /// The name of the malformed certificate or key.
        what: &'static str,
    },
    /// The front proxy CA and the client CA overlap, so any client could pose as a front proxy.
    #[error("the front proxy CA must differ from the client CA")]
    SharedAuthority,
    /// None of the allowed key exchange mechanisms is implemented.
    #[error("none of the allowed TLS curves is supported; allow X25519 (29), P-256 (23) or P-384 (24)")]
    NoCurve,
    /// The PEM data is well-formed, but its contents are unusable: for example, the key does not match the
    /// certificate, or a CA certificate is not X.509. The source says which.
    #[error("the certificate, its key and the client CA do not form a valid TLS configuration")]
    Mismatch(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl TlsError {
    /// Wraps the error with which rustls rejects a certificate, a key or the protocol versions.
    pub(crate) fn from_rustls(error: rustls::Error) -> Self {
        Self::Mismatch(Box::new(error))
    }
}

/// A CA certificate is valid PEM, but cannot be parsed as a trust anchor.
#[derive(Debug, thiserror::Error)]
#[error("malformed CA certificate")]
struct MalformedCaError;

/// Builds a serving TLS configuration from an identity and the PEM CA for optional client certificates.
/// Offers HTTP/2 and HTTP/1.1.
///
/// # Errors
/// Returns [`TlsError`] if the PEM data is malformed, or the key does not match the certificate.
pub fn tls_config(identity: &Identity, client_ca_pem: &str) -> Result<Arc<rustls::ServerConfig>, TlsError> {
    TlsLimits::default().config(identity, client_ca_pem)
}

/// The TLS versions, cipher suites and key exchange mechanisms that clients may use.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct TlsLimits {
    /// Whether to require TLS 1.3. Default: TLS 1.2 is also accepted.
    pub only_newest: bool,
    /// The allowed TLS 1.2 cipher suites, by IANA name (`TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256`). Default:
    /// empty, which allows all secure suites. Insecure suites are never used.
    pub cipher_suites: Vec<String>,
    /// The allowed key exchange mechanisms, by IANA number, in any order. X25519 (29), P-256 (23) and P-384 (24) are
    /// implemented, and one of them must be allowed. Default: empty, which allows all three.
    pub curves: Vec<u16>,
}

impl TlsLimits {
    /// Builds a configuration like [`tls_config`], restricted to these versions and cipher suites.
    ///
    /// # Errors
    /// Returns [`TlsError`] if the PEM data is malformed, or the key does not match the certificate.
    pub fn config(
        &self,
        identity: &Identity,
        client_ca_pem: &str,
    ) -> Result<Arc<rustls::ServerConfig>, TlsError> {
        let chain = certificates(&identity.cert_pem, "the serving certificate")?;
        let key = private_key(&identity.key_pem, "the serving key")?;
        let certified =
            CertifiedKey::from_der(chain, key, &crypto_provider()).map_err(TlsError::from_rustls)?;
        self.config_with(Arc::new(SingleCertAndKey::from(certified)), client_ca_pem)
    }

    /// Like [`TlsLimits::config`], for a serving certificate that changes at runtime. `certificates` is queried on each
    /// handshake.
    ///
    /// # Errors
    /// Returns [`TlsError`] if the CA is malformed, or none of the allowed curves is implemented.
    pub fn config_with(
        &self,
        certificates: Arc<dyn ResolvesServerCert>,
        client_ca_pem: &str,
    ) -> Result<Arc<rustls::ServerConfig>, TlsError> {
        build_server_config(certificates, client_ca_pem, self)
    }

    fn versions(&self) -> &'static [&'static SupportedProtocolVersion] {
        if self.only_newest { TLS13_ONLY } else { rustls::DEFAULT_VERSIONS }
    }

    fn allows_suite(&self, suite: &SupportedCipherSuite) -> bool {
        // The list restricts only TLS 1.2.
        if self.cipher_suites.is_empty() || suite.tls13().is_some() {
            return true;
        }
        // rustls names these suites as IANA does.
        self.cipher_suites.contains(&format!("{:?}", suite.suite()))
    }

    fn allows_curve(&self, curve: NamedGroup) -> bool {
        self.curves.is_empty() || self.curves.contains(&u16::from(curve))
    }
}

fn build_server_config(
    resolver: Arc<dyn ResolvesServerCert>,
    client_ca_pem: &str,
    limits: &TlsLimits,
) -> Result<Arc<rustls::ServerConfig>, TlsError> {
    let client_cas = certificates(client_ca_pem, "the client CA")?;
    let client_verifier = OptionalClientVerifier(verifier(client_cas)?);

    let mut provider = crypto_provider();
    provider.cipher_suites.retain(|suite| limits.allows_suite(suite));
    provider.kx_groups.retain(|group| limits.allows_curve(group.name()));
    if provider.kx_groups.is_empty() {
        return Err(TlsError::NoCurve);
    }

    let mut config = rustls::ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(limits.versions())
        .map_err(TlsError::from_rustls)?
        .with_client_cert_verifier(Arc::new(client_verifier))
        .with_cert_resolver(resolver);

    // With session resumption, a rejected client certificate would abort the handshake. See `client_auth::accept`.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Builds a verifier that trusts these CA certificates. Fails if any of them is malformed.
pub(super) fn verifier(trusted: Vec<CertificateDer<'static>>) -> Result<Verifier, TlsError> {
    let count = trusted.len();
    let verifier = Verifier::new(trusted);

    // The verifier skips the certificates that it cannot parse.
    if verifier.subjects().len() != count {
        return Err(TlsError::Mismatch(Box::new(MalformedCaError)));
    }
    Ok(verifier)
}

/// Parses a PEM bundle of at least one certificate. `what` names it in the error.
pub(crate) fn certificates(pem: &str, what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let certificates = parsed.map_err(|error| pem_error(what, &error))?;
    if certificates.is_empty() {
        return Err(pem_error(what, &PemError::NoItemsFound));
    }
    Ok(certificates)
}

/// Parses the first private key in PEM data. `what` names it in the error.
pub(crate) fn private_key(pem: &str, what: &'static str) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| pem_error(what, &error))
}

/// Logs why PEM data is malformed, and returns the error for the caller.
///
/// The parser's error is neither logged nor kept as a source, because it quotes the offending line. That line is
/// the whole private key if the key has lost its line breaks.
fn pem_error(what: &'static str, error: &PemError) -> TlsError {
    let reason = match error {
        PemError::NoItemsFound => "no section of the expected type",
        PemError::IllegalSectionStart { .. } => "malformed BEGIN line",
        PemError::MissingSectionEnd { .. } => "missing END line",
        PemError::Base64Decode(_) => "invalid base64",
        _ => "unreadable section",
    };
    tracing::debug!(what, reason, "failed to parse PEM data");
    TlsError::Pem { what }
}
