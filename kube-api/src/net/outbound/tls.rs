//! Whom the server trusts when it calls somebody, and as whom it comes.

use std::sync::{Arc, LazyLock};

use kube_api_compat::base64;
use kube_api_dial::Verifier;
use kube_api_pki::pki::Identity;
use rustls::ClientConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};

static SYSTEM: LazyLock<Verifier> = LazyLock::new(|| Verifier::with_system_roots([]));

/// Trusts the certificates of a PEM text, or those of the machine without one.
pub(crate) fn client_config(
    authorities: Option<&str>,
    identity: Option<&Identity>,
) -> Result<Arc<ClientConfig>, String> {
    let verifier = authorities.map(|pem| certificates(pem.as_bytes()).map(Verifier::new)).transpose()?;
    config_with(verifier.unwrap_or_else(|| SYSTEM.clone()), identity)
}

/// Trusts the certificates of a `caBundle` (PEM in base64), or those of the machine if it is empty.
pub(crate) fn bundle_verifier(bundle: &str) -> Result<Verifier, String> {
    if bundle.is_empty() {
        return Ok(SYSTEM.clone());
    }
    let found = base64::decode(bundle).map_err(|error| error.to_string()).and_then(|pem| certificates(&pem));
    found.map(Verifier::new).map_err(|error| format!("unable to load root certificates: {error}"))
}

pub(crate) fn config_with(
    verifier: Verifier,
    identity: Option<&Identity>,
) -> Result<Arc<ClientConfig>, String> {
    let builder = verifier.client_config().map_err(|error| error.to_string())?;
    let Some(identity) = identity else { return Ok(Arc::new(builder.with_no_client_auth())) };
    let chain = certificates(identity.cert_pem.as_bytes())?;
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes());
    let key = key.map_err(|_| "the client key is not PEM".to_owned())?;
    let key = ring::sign::any_supported_type(&key).map_err(|error| error.to_string())?;
    let shown = certified(chain, key).map_err(|error| error.to_string())?;
    Ok(Arc::new(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(shown)))))
}

/// Refuses a key that is not the certificate's. rustls' own check fails for every certificate of version 1.
fn certified(
    chain: Vec<CertificateDer<'static>>,
    key: Arc<dyn SigningKey>,
) -> Result<CertifiedKey, rustls::Error> {
    let leaf = chain.first().and_then(|leaf| x509_parser::parse_x509_certificate(leaf).ok());
    let (_, leaf) = leaf.ok_or(rustls::CertificateError::BadEncoding)?;
    if key.public_key().is_some_and(|own| *own != *leaf.public_key().raw) {
        return Err(rustls::InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Malformed blocks are skipped, as in Go.
fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem).flatten().collect();
    if !found.iter().any(|der| x509_parser::parse_x509_certificate(der).is_ok()) {
        return Err("data does not contain any valid RSA or ECDSA certificates".to_owned());
    }
    Ok(found)
}
