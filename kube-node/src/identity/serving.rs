use std::fmt;
use std::sync::Arc;

use kube::Client;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::keeper::Keeper;
use super::request::Purpose;
use super::{IdentityConfig, NodeCertificate};
use crate::{Error, Result};

/// What a kubelet serves with.
pub struct ServingIdentity {
    keeper: Keeper<Arc<CertifiedKey>>,
}

impl fmt::Debug for ServingIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServingIdentity").finish_non_exhaustive()
    }
}

impl ServingIdentity {
    /// The identity in the folder, if there is one for these names; [`ServingIdentity::run`] gets it otherwise.
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub fn open(config: &IdentityConfig) -> Result<Self> {
        Ok(Self { keeper: Keeper::open(Purpose::Serving, config, certified)? })
    }

    /// Answers each handshake with the newest certificate. Before there is one, handshakes fail.
    pub fn resolver(&self) -> Arc<dyn ResolvesServerCert> {
        Arc::new(Newest(self.keeper.used()))
    }

    /// Gets the first certificate and renews it in time, as `client`, which has to be the node's, until `shutdown`.
    pub async fn run(self, client: Client, shutdown: CancellationToken) {
        let _ = shutdown.run_until_cancelled(self.keeper.run(client)).await;
    }
}

#[derive(Debug)]
struct Newest(watch::Receiver<Option<Arc<CertifiedKey>>>);

impl ResolvesServerCert for Newest {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.borrow().clone()
    }
}

fn certified(new: &NodeCertificate) -> Result<Arc<CertifiedKey>> {
    let invalid = |_| Error::Invalid("not a PEM certificate with its private key".to_owned());
    let chain = CertificateDer::pem_slice_iter(new.cert_pem().as_bytes()).collect::<Result<Vec<_>, _>>();
    let key = PrivateKeyDer::from_pem_slice(new.key_pem().as_bytes()).map_err(invalid)?;
    let certified = CertifiedKey::from_der(chain.map_err(invalid)?, key, &default_provider());
    let certified =
        certified.map_err(|error| Error::Invalid(format!("invalid serving certificate: {error}")))?;
    Ok(Arc::new(certified))
}
