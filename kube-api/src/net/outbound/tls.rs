//! TLS client configuration for outbound calls: trusted CAs and the client certificate.

use std::sync::{Arc, LazyLock};

use kube_api_pki::pki::Identity;
use kube_api_values::base64;
use kube_shared_transport::{Verifier, crypto_provider};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};

static SYSTEM_VERIFIER: LazyLock<Verifier> = LazyLock::new(|| Verifier::with_system_roots([]));

/// The CAs or the client certificate for outbound calls are unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientTlsError {
    #[error("unable to load root certificates: {0}")]
    BundleEncoding(base64::Error),
    #[error("unable to load root certificates: {0}")]
    EmptyBundle(NoCertificates),
    #[error(transparent)]
    Certificates(#[from] NoCertificates),
    #[error("the client key is not PEM")]
    MalformedKey,
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
}

/// PEM data has no well-formed certificate.
#[derive(Debug, thiserror::Error)]
#[error("data does not contain any valid RSA or ECDSA certificates")]
pub(crate) struct NoCertificates;

/// Builds a TLS configuration that trusts the given PEM CAs, or the system roots if there are none.
pub(crate) fn client_config(
    ca_pem: Option<&str>,
    identity: Option<&Identity>,
) -> Result<Arc<ClientConfig>, ClientTlsError> {
    let verifier = match ca_pem {
        Some(pem) => Verifier::new(parse_certificates(pem.as_bytes())?),
        None => SYSTEM_VERIFIER.clone(),
    };
    client_config_with_verifier(verifier, identity)
}

/// Builds a verifier that trusts a `caBundle` (base64-encoded PEM), or the system roots if the bundle is empty.
pub(crate) fn bundle_verifier(bundle: &str) -> Result<Verifier, ClientTlsError> {
    if bundle.is_empty() {
        return Ok(SYSTEM_VERIFIER.clone());
    }

    let pem = base64::decode(bundle).map_err(ClientTlsError::BundleEncoding)?;
    let certificates = parse_certificates(&pem).map_err(ClientTlsError::EmptyBundle)?;
    Ok(Verifier::new(certificates))
}

/// Builds a TLS configuration that checks servers with `verifier`, and presents `identity` if there is one.
pub(crate) fn client_config_with_verifier(
    verifier: Verifier,
    identity: Option<&Identity>,
) -> Result<Arc<ClientConfig>, ClientTlsError> {
    let builder = verifier.client_config()?;
    let Some(identity) = identity else { return Ok(Arc::new(builder.with_no_client_auth())) };

    let chain = parse_certificates(identity.cert_pem.as_bytes())?;
    // The parser's error is dropped, because it may quote the private key.
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())
        .map_err(|_| ClientTlsError::MalformedKey)?;
    let key = crypto_provider().key_provider.load_private_key(key)?;
    let client_cert = certified_key(chain, key)?;
    Ok(Arc::new(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(client_cert)))))
}

/// Pairs a certificate chain with its private key, and rejects a key that does not match. rustls's own check
/// is not used, because it fails for every X.509 v1 certificate.
fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: Arc<dyn SigningKey>,
) -> Result<CertifiedKey, rustls::Error> {
    let leaf = chain.first().and_then(|leaf| x509_parser::parse_x509_certificate(leaf).ok());
    let (_, leaf) = leaf.ok_or(rustls::CertificateError::BadEncoding)?;
    if key.public_key().is_some_and(|public_key| *public_key != *leaf.public_key().raw) {
        return Err(rustls::InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Parses PEM certificates. Malformed blocks are skipped, as in Go.
fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, NoCertificates> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem).flatten().collect();
    if !found.iter().any(|der| x509_parser::parse_x509_certificate(der).is_ok()) {
        return Err(NoCertificates);
    }
    Ok(found)
}
