use std::fmt;
use std::sync::Arc;

use kube_api_pki::pki::Identity;
use kube_shared_transport::Verifier;
use parking_lot::RwLock;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::tls::{certificates, verifier};
use super::{TlsError, tls_config};

/// The trusted front proxies, which authenticate users themselves and pass their identity in request headers.
/// Their certificates come from a separate CA and never authenticate as a user.
#[derive(Clone)]
pub struct FrontProxies(Arc<RwLock<CaBundles>>);

#[derive(Clone)]
struct CaBundles {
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
    /// Trusts front proxies signed by the CA `ca_pem`, alongside ordinary clients signed by `client_ca_pem`.
    ///
    /// # Errors
    /// Returns [`TlsError`] if the PEM data is malformed, or if both bundles share a CA, which would let any
    /// client pose as a proxy.
    pub fn new(ca_pem: &str, client_ca_pem: &str) -> Result<Self, TlsError> {
        let proxies = certificates(ca_pem, "the authority of front proxies")?;
        let clients = certificates(client_ca_pem, "the client CA")?;

        let client_keys: Vec<Vec<u8>> =
            clients.iter().filter_map(|certificate| public_key_der(certificate)).collect();
        for certificate in &proxies {
            // A CA whose key is unreadable cannot be shown to differ from the client CAs, so it is rejected too.
            if public_key_der(certificate).is_none_or(|key| client_keys.contains(&key)) {
                return Err(TlsError::SharedAuthority);
            }
        }

        let verifier = verifier(proxies)?;
        let bundles = CaBundles { ca_pem: ca_pem.into(), client_ca_pem: client_ca_pem.into(), verifier };
        Ok(Self(Arc::new(RwLock::new(bundles))))
    }

    /// Builds a serving TLS configuration like [`tls_config`] that accepts both clients and front proxies.
    /// The server must also set [`super::ServeConfig::front_proxies`], or the proxies would authenticate as
    /// ordinary clients.
    ///
    /// # Errors
    /// Returns [`TlsError`] if the identity is malformed.
    pub fn tls_config(&self, identity: &Identity) -> Result<Arc<rustls::ServerConfig>, TlsError> {
        tls_config(identity, &self.combined_ca_pem())
    }

    /// Returns the client CA and the front proxy CA as one PEM bundle.
    pub(super) fn combined_ca_pem(&self) -> String {
        let bundles = self.0.read();
        format!("{}\n{}", bundles.client_ca_pem, bundles.ca_pem)
    }

    /// Replaces the CAs of this value and all its clones with those of `other`.
    pub(super) fn update_from(&self, other: &Self) {
        let other = other.0.read().clone();
        *self.0.write() = other;
    }

    pub(crate) fn ca_pem(&self) -> Arc<str> {
        Arc::clone(&self.0.read().ca_pem)
    }

    /// Whether a client's certificate chain is signed by the front proxy CA.
    pub(super) fn is_front_proxy(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((leaf, intermediates)) = chain.split_first() else { return false };
        let verifier = self.0.read().verifier.clone();
        verifier.verify_client(leaf, intermediates, UnixTime::now()).is_ok()
    }
}

/// Returns a certificate's public key, which identifies a CA even if its certificate was reissued.
fn public_key_der(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(certificate.public_key().raw.to_vec())
}
