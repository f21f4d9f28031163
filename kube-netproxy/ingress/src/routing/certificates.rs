//! Selects the TLS certificate for a connection by SNI host name.

use std::collections::HashMap;
use std::sync::Arc;

use kube_shared_transport::crypto_provider;
use parking_lot::RwLock;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::ownership::HostOwners;
use crate::error::Error;
use crate::protocol::host::{matching_host_keys, normalize_host};

/// Parses a PEM certificate chain and its private key, which must match.
///
/// # Errors
/// Returns [`Error::Certificate`] if the certificate or key is invalid, or they do not match.
pub(crate) fn parse_certified_key(cert: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>, Error> {
    let invalid = |cause: &str| Error::Certificate(cause.to_owned());

    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(cert).collect();
    let chain = chain.map_err(|_| invalid("the certificate is not valid PEM"))?;
    if chain.is_empty() {
        return Err(invalid("no PEM certificate found"));
    }
    let key =
        PrivateKeyDer::from_pem_slice(key).map_err(|_| invalid("no unencrypted PEM private key found"))?;

    // The messages of rustls are worded for a handshake, and would blame a peer.
    CertifiedKey::from_der(chain, key, &crypto_provider()).map(Arc::new).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => invalid("the private key does not match the first certificate"),
        rustls::Error::InvalidCertificate(cause) => {
            invalid(&format!("the certificate cannot be parsed: {cause}"))
        }
        _ => invalid("the private key is malformed, or of an unsupported type or size"),
    })
}

/// TLS certificates, keyed by host name.
pub(crate) type HostCertificates = HashMap<String, Arc<CertifiedKey>>;

/// The source of the certificates for one listener.
#[derive(Debug)]
pub(crate) enum CertificateSource {
    /// The shared HTTPS listener, where each host gets the certificate of the namespace that owns it.
    Shared(Arc<HostOwners>),
    /// A Gateway's dedicated socket, with the certificates of its listeners.
    Gateway(HostCertificates),
}

/// Resolves an SNI name to a certificate. The certificate set can be replaced atomically while connections
/// are accepted.
#[derive(Debug, Default)]
pub(crate) struct CertificateResolver {
    source: RwLock<Option<CertificateSource>>,
    fallback: Option<Arc<CertifiedKey>>,
    /// A resolver for the default certificate, which takes precedence over `fallback`.
    pub(crate) default: RwLock<Option<Arc<dyn ResolvesServerCert>>>,
}

impl CertificateResolver {
    pub(crate) fn new(fallback: Option<Arc<CertifiedKey>>) -> Self {
        Self { fallback, ..Self::default() }
    }

    pub(crate) fn replace(&self, source: CertificateSource) {
        *self.source.write() = Some(source);
    }

    fn find(&self, name: Option<&str>) -> Option<Arc<CertifiedKey>> {
        let name = normalize_host(name.unwrap_or_default());
        let source = self.source.read();
        let named = source.as_ref().and_then(|source| match source {
            CertificateSource::Shared(owners) => owners.certificate(&name),
            CertificateSource::Gateway(hosts) => matching_host_keys(&name).find_map(|name| hosts.get(name)),
        });
        named.cloned().or_else(|| self.fallback.clone().filter(|_| self.default.read().is_none()))
    }
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, client_hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.find(client_hello.server_name()).or_else(|| self.default.read().as_ref()?.resolve(client_hello))
    }
}
