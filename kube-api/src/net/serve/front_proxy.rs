use std::fmt;
use std::sync::Arc;

use kube_api_dial::Verifier;
use kube_api_pki::pki::Identity;
use parking_lot::RwLock;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::tls::{certificates, verifier};
use super::{TlsError, tls_config};

/// Front proxies: clients that have found out themselves for whom a request is, and say so in its headers. They have certificates of an
/// CA of their own, whose certificates make nobody a user.
#[derive(Clone)]
pub struct FrontProxies(Arc<RwLock<Authorities>>);

#[derive(Clone)]
struct Authorities {
    ca_pem: Arc<str>,
    client_ca_pem: Arc<str>,
    verifier: Verifier,
}

impl fmt::Debug for FrontProxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrontProxies").field("ca_pem", &self.ca_pem()).finish_non_exhaustive()
    }
}

impl FrontProxies {
    /// Those of the CA `ca_pem`, beside the clients of `client_ca_pem`.
    ///
    /// # Errors
    /// [`TlsError`] if a text is malformed, or both have a CA in common: then every client could pass for a proxy.
    pub fn new(ca_pem: &str, client_ca_pem: &str) -> Result<Self, TlsError> {
        let proxies = certificates(ca_pem, "the authority of front proxies")?;
        let clients = certificates(client_ca_pem, "the client CA")?;
        let keys: Vec<Vec<u8>> = clients.iter().filter_map(|certificate| key(certificate)).collect();
        if proxies.iter().any(|certificate| key(certificate).is_none_or(|key| keys.contains(&key))) {
            return Err(TlsError::SharedAuthority);
        }
        let verifier = verifier(proxies)?;
        let now = Authorities { ca_pem: ca_pem.into(), client_ca_pem: client_ca_pem.into(), verifier };
        Ok(Self(Arc::new(RwLock::new(now))))
    }

    /// A server's TLS configuration, as [`tls_config`] has it, for clients and front proxies. Whoever serves with it has to name these proxies
    /// in [`super::ServeConfig::front_proxies`], since they would count as clients otherwise.
    ///
    /// # Errors
    /// [`TlsError`] if the identity is malformed.
    pub fn tls_config(&self, identity: &Identity) -> Result<Arc<rustls::ServerConfig>, TlsError> {
        tls_config(identity, &self.authorities())
    }

    /// Those of clients and of front proxies, PEM.
    pub(super) fn authorities(&self) -> String {
        let now = self.0.read();
        format!("{}\n{}", now.client_ca_pem, now.ca_pem)
    }

    /// All copies of this become what `other` is.
    pub(super) fn become_like(&self, other: &Self) {
        let other = other.0.read().clone();
        *self.0.write() = other;
    }

    pub(crate) fn ca_pem(&self) -> Arc<str> {
        Arc::clone(&self.0.read().ca_pem)
    }

    /// Whether a client is one of them.
    pub(super) fn vouch_for(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((leaf, others)) = chain.split_first() else { return false };
        let verifier = self.0.read().verifier.clone();
        verifier.verify_client(leaf, others, UnixTime::now()).is_ok()
    }
}

/// The public key: an authority that was made again over the same key is the same.
fn key(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(certificate.public_key().raw.to_vec())
}
