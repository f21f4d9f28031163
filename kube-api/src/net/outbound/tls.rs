//! Whom the server trusts when it calls somebody whom an administrator has written down, and as whom it comes.

use std::sync::Arc;

use kube_api_pki::pki::Identity;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use super::target::SYSTEM;

/// Trust in the authorities of a PEM text, or in those of the machine without one.
pub(crate) fn client_config(
    authorities: Option<&str>,
    identity: Option<&Identity>,
) -> Result<Arc<ClientConfig>, String> {
    let roots = authorities.map_or_else(|| Ok(Arc::clone(&SYSTEM)), |pem| roots(pem).map(Arc::new))?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?.with_root_certificates(roots);
    let Some(identity) = identity else { return Ok(Arc::new(builder.with_no_client_auth())) };
    let chain = certificates(&identity.cert_pem)?;
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes());
    let key = key.map_err(|_| "the client's key is not PEM".to_owned())?;
    builder.with_client_auth_cert(chain, key).map(Arc::new).map_err(|error| error.to_string())
}

fn roots(pem: &str) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem)? {
        roots.add(certificate).map_err(|error| error.to_string())?;
    }
    Ok(roots)
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match parsed {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err("data does not contain any valid RSA or ECDSA certificates".to_owned()),
    }
}
