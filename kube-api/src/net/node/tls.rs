use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kube_api_dial::Verifier;
use kube_api_pki::pki::Identity;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::net::TcpStream;

use super::{Connection, Direct, NodeAddress, NodeConnector};
use crate::net::serve::{IdentityFiles, TlsError};

/// How long an agent may take to accept a connection and prove who it is.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Dials kubelets over TCP and TLS, with a client certificate, and checks that their certificate is for the address dialled.
pub struct TlsConnector {
    tls: tokio_rustls::TlsConnector,
}

impl TlsConnector {
    /// A connector that shows `identity` and trusts kubelets whose certificate the CA `ca_pem` signed.
    ///
    /// # Errors
    /// [`TlsError`] if the PEM texts are malformed or do not belong together.
    pub fn new(identity: &Identity, ca_pem: &str) -> Result<Self, TlsError> {
        let pem = |what| move |_| TlsError::Pem { what };
        let mismatch = |error: rustls::Error| TlsError::Mismatch(error.into());
        let trusted: Vec<_> = CertificateDer::pem_slice_iter(ca_pem.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(pem("the kubelet CA"))?;
        let verifier = Verifier::new(trusted);
        if verifier.subjects().is_empty() {
            return Err(TlsError::Pem { what: "the kubelet CA" });
        }
        let cert = CertificateDer::from_pem_slice(identity.cert_pem.as_bytes())
            .map_err(pem("the client certificate"))?;
        let key =
            PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes()).map_err(pem("the client key"))?;
        let config =
            verifier.client_config().and_then(|builder| builder.with_client_auth_cert(vec![cert], key));
        let config = config.map_err(mismatch)?;
        Ok(Self { tls: Arc::new(config).into() })
    }

    /// Presents the certificate in `files` instead, which may be renewed while the connector is in use.
    #[must_use]
    pub fn following(self, files: &Arc<IdentityFiles>) -> Self {
        Self { tls: files.presented_by(rustls::ClientConfig::clone(self.tls.config())).into() }
    }
}

impl fmt::Debug for TlsConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsConnector").finish_non_exhaustive()
    }
}

#[async_trait]
impl NodeConnector for TlsConnector {
    async fn connect(&self, node: &NodeAddress) -> std::io::Result<Box<dyn Connection>> {
        let dialled = async {
            let name = ServerName::try_from(node.host.clone()).map_err(std::io::Error::other)?;
            let stream = TcpStream::connect((node.host.as_str(), node.port)).await?;
            stream.set_nodelay(true)?;
            self.tls.connect(name, stream).await
        };
        Ok(Box::new(tokio::time::timeout(CONNECT_TIMEOUT, dialled).await??))
    }

    async fn dial(&self, address: SocketAddr, tls: bool) -> std::io::Result<Box<dyn Connection>> {
        Direct.dial(address, tls).await
    }
}
