use std::fmt;

use http::Request;
use kube::Client;
use kube::client::Body;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::manager::CertificateManager;
use super::request::CertificateKind;
use super::{IdentityConfig, NodeCertificate};
use crate::Result;

/// The client certificate with which a node authenticates to the API server, rotated automatically.
pub struct ClientIdentity {
    manager: CertificateManager<Client>,
}

impl fmt::Debug for ClientIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientIdentity").finish_non_exhaustive()
    }
}

impl ClientIdentity {
    /// Loads the node's stored client certificate. Returns `None` if there is none or it has expired.
    /// `connect` builds a client that authenticates with a given certificate.
    ///
    /// # Errors
    /// Fails if the certificate directory cannot be read or `connect` fails.
    pub fn load(
        config: &IdentityConfig,
        connect: impl Fn(&NodeCertificate) -> kube::Result<Client> + Send + Sync + 'static,
    ) -> Result<Option<Self>> {
        let manager =
            CertificateManager::open(CertificateKind::Client, config, move |new| Ok(connect(new)?))?;
        if manager.has_certificate() { Ok(Some(Self { manager })) } else { Ok(None) }
    }

    /// Requests a new client certificate and waits until it is issued. `bootstrap_client` authenticates with
    /// a bootstrap token or as the node itself.
    ///
    /// # Errors
    /// Returns [`Error::Api`](crate::Error::Api) if the API server rejects the CSR from this client,
    /// [`Error::Failed`](crate::Error::Failed) if the CSR is denied, and
    /// [`Error::Deadline`](crate::Error::Deadline) if no certificate is issued in time. Other errors are
    /// those of [`ClientIdentity::load`].
    pub async fn request(
        config: &IdentityConfig,
        bootstrap_client: &Client,
        connect: impl Fn(&NodeCertificate) -> kube::Result<Client> + Send + Sync + 'static,
    ) -> Result<Self> {
        let mut manager =
            CertificateManager::open(CertificateKind::Client, config, move |new| Ok(connect(new)?))?;
        manager.renew(bootstrap_client).await?;
        Ok(Self { manager })
    }

    /// Returns a client that uses the latest certificate for each new request. Long-running requests such as
    /// watches keep the certificate they started with.
    pub fn client(&self) -> Client {
        let current = self.manager.current();
        let service = tower::service_fn(move |request| send(current.clone(), request));
        Client::new(service, "default")
    }

    /// Rotates the certificate before it expires, until `shutdown` is cancelled.
    pub async fn run(self, shutdown: CancellationToken) {
        let client = self.client();
        shutdown.run_until_cancelled(self.manager.run(client)).await;
    }
}

/// Sends a request through the client of the latest certificate.
async fn send(
    current: watch::Receiver<Option<Client>>,
    request: Request<Body>,
) -> kube::Result<http::Response<Body>> {
    let client = current.borrow().clone();
    let client = client.ok_or_else(|| kube::Error::Service("the node has no certificate yet".into()))?;
    client.send(request).await
}
