use std::fmt;
use std::sync::Arc;

use kube::Client;
use kube_shared_transport::crypto_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::manager::CertificateManager;
use super::request::CertificateKind;
use super::{IdentityConfig, NodeCertificate};
use crate::{Error, Result};

/// The kubelet's TLS serving certificate, rotated automatically.
pub struct ServingIdentity {
    manager: CertificateManager<Arc<CertifiedKey>>,
}

impl fmt::Debug for ServingIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServingIdentity").finish_non_exhaustive()
    }
}

impl ServingIdentity {
    /// Loads the stored serving certificate if it matches the node's name and addresses. Otherwise
    /// [`ServingIdentity::run`] requests one.
    ///
    /// # Errors
    /// Fails if the certificate directory cannot be read.
    pub fn open(config: &IdentityConfig) -> Result<Self> {
        Ok(Self { manager: CertificateManager::open(CertificateKind::Serving, config, to_certified_key)? })
    }

    /// Returns a resolver that uses the latest certificate for each TLS handshake. Handshakes fail until
    /// there is a certificate.
    pub fn resolver(&self) -> Arc<dyn ResolvesServerCert> {
        Arc::new(RotatingCertResolver(self.manager.current()))
    }

    /// Obtains the first certificate and rotates it before it expires, until `shutdown` is cancelled.
    /// `client` must authenticate as the node.
    pub async fn run(self, client: Client, shutdown: CancellationToken) {
        shutdown.run_until_cancelled(self.manager.run(client)).await;
    }
}

#[derive(Debug)]
struct RotatingCertResolver(watch::Receiver<Option<Arc<CertifiedKey>>>);

impl ResolvesServerCert for RotatingCertResolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.borrow().clone()
    }
}

fn to_certified_key(certificate: &NodeCertificate) -> Result<Arc<CertifiedKey>> {
    let chain: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(certificate.cert_pem().as_bytes()).collect();
    let key = PrivateKeyDer::from_pem_slice(certificate.key_pem().as_bytes());
    let (Ok(chain), Ok(key)) = (chain, key) else {
        return Err(Error::Invalid("not a PEM certificate with its private key".to_owned()));
    };

    let certified = CertifiedKey::from_der(chain, key, &crypto_provider())
        .map_err(|error| Error::Invalid(format!("invalid serving certificate: {error}")))?;
    Ok(Arc::new(certified))
}
