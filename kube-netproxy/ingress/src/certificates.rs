//! Certificates by host, from Secrets.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio_rustls::TlsAcceptor;

use crate::Error;
use crate::gateway::names;
use crate::ownership::Owners;
use crate::routes::host_name;

/// A TLS certificate chain and its private key, in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// The leaf certificate, followed by its issuers.
    pub cert_pem: String,
    /// Its private key.
    pub key_pem: String,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

/// Reads a certificate and its key, which have to belong together.
///
/// # Errors
/// [`Error::Certificate`] if they cannot be used.
pub(crate) fn certified(cert: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>, Error> {
    let wrong = |error: &dyn fmt::Display| Error::Certificate(error.to_string());
    let chain: Vec<_> =
        CertificateDer::pem_slice_iter(cert).collect::<Result<_, _>>().map_err(|error| wrong(&error))?;
    if chain.is_empty() {
        return Err(Error::Certificate("no certificate found".into()));
    }
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| wrong(&error))?;
    let certified = CertifiedKey::from_der(chain, key, &default_provider());
    certified.map(Arc::new).map_err(|error| wrong(&error))
}

/// Certificates by host.
pub(crate) type Hosts = HashMap<String, Arc<CertifiedKey>>;

/// The certificates of one socket.
#[derive(Debug)]
pub(crate) enum Selection {
    /// The socket that all share, where each host has its owner's certificate.
    Shared(Arc<Owners>),
    /// A socket of one Gateway, with the certificates of its listeners.
    Gateway(Hosts),
}

/// Which certificate a name gets. Replaced as a whole while connections are made.
#[derive(Debug, Default)]
pub(crate) struct Certificates {
    selection: RwLock<Option<Selection>>,
    fallback: Option<Arc<CertifiedKey>>,
    /// Asked in the place of `fallback`.
    pub(crate) default: RwLock<Option<Arc<dyn ResolvesServerCert>>>,
}

impl Certificates {
    pub(crate) fn new(fallback: Option<Arc<CertifiedKey>>) -> Self {
        Self { fallback, ..Self::default() }
    }

    pub(crate) fn replace(&self, selection: Selection) {
        *self.selection.write() = Some(selection);
    }

    /// Ends TLS with these.
    pub(crate) fn acceptor(self: &Arc<Self>) -> TlsAcceptor {
        let builder = rustls::ServerConfig::builder_with_provider(Arc::new(default_provider()));
        let builder =
            builder.with_safe_default_protocol_versions().expect("ring serves the default versions");
        let mut tls = builder.with_no_client_auth().with_cert_resolver(self.clone());
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Arc::new(tls).into()
    }

    fn find(&self, name: Option<&str>) -> Option<Arc<CertifiedKey>> {
        let (name, selection) = (host_name(name.unwrap_or_default()), self.selection.read());
        let named = selection.as_ref().and_then(|selection| match selection {
            Selection::Shared(owners) => owners.certificate(&name),
            Selection::Gateway(hosts) => names(&name).find_map(|name| hosts.get(name)),
        });
        named.cloned().or_else(|| self.fallback.clone().filter(|_| self.default.read().is_none()))
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, client_hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.find(client_hello.server_name()).or_else(|| self.default.read().as_ref()?.resolve(client_hello))
    }
}
