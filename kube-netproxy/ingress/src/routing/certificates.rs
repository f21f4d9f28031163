//! Selects the TLS certificate for a connection by SNI host name.

use std::collections::HashMap;
use std::sync::Arc;

use kube_shared_transport::crypto_provider;
use parking_lot::RwLock;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::ownership::HostOwners;
use crate::error::Error;
use crate::protocol::host::{matching_host_keys, normalize_host};
use crate::protocol::pem;

/// Parses a PEM certificate chain and its private key, which must match.
///
/// # Errors
/// Returns [`Error::Certificate`] if the certificate or key is invalid, or they do not match.
pub(crate) fn parse_certified_key(cert: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>, Error> {
    let Some(chain) = pem::parse_all::<CertificateDer<'static>>(cert) else {
        return Err(invalid("the certificate is not valid PEM"));
    };
    if chain.is_empty() {
        return Err(invalid("no PEM certificate found"));
    }

    let keys = pem::parse_all::<PrivateKeyDer<'static>>(key).unwrap_or_default();
    let Some(key) = keys.into_iter().next() else {
        return Err(invalid("no unencrypted PEM private key found"));
    };

    // The messages of rustls are worded for a handshake, and would blame a peer.
    match CertifiedKey::from_der(chain, key, &crypto_provider()) {
        Ok(certified_key) => Ok(Arc::new(certified_key)),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err(invalid("the private key does not match the first certificate"))
        }
        Err(rustls::Error::InvalidCertificate(cause)) => {
            Err(invalid(&format!("the certificate cannot be parsed: {cause}")))
        }
        Err(_) => Err(invalid("the private key is malformed, or of an unsupported type or size")),
    }
}

fn invalid(cause: &str) -> Error {
    Error::Certificate(cause.to_owned())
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

    /// Returns the certificate that an Ingress or a listener has for a server name.
    fn find(&self, server_name: &str) -> Option<Arc<CertifiedKey>> {
        let host = normalize_host(server_name);
        let source = self.source.read();
        let certificate = match source.as_ref()? {
            CertificateSource::Shared(owners) => owners.certificate(&host),
            CertificateSource::Gateway(hosts) => matching_host_keys(&host).find_map(|name| hosts.get(name)),
        };
        certificate.cloned()
    }
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, client_hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // Without SNI the name is empty, which is the key of the listeners without a hostname.
        if let Some(certificate) = self.find(client_hello.server_name().unwrap_or_default()) {
            return Some(certificate);
        }

        match self.default.read().as_ref() {
            Some(resolver) => resolver.resolve(client_hello),
            None => self.fallback.clone(),
        }
    }
}
