use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kube_api_pki::pki::Identity;
use kube_shared_transport::Verifier;
use rustls::pki_types::ServerName;

use super::{Connection, NodeConnector, Target, TcpConnector};
use crate::net::egress::EgressType;
use crate::net::read_ahead::ReadAhead;
use crate::net::serve::{IdentityFiles, TlsError, certificates, private_key};

/// The timeout for the TCP connection and TLS handshake with a kubelet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Dials kubelets over TLS with a client certificate, and verifies that their serving certificate matches the
/// dialed address.
pub struct TlsConnector {
    tls: tokio_rustls::TlsConnector,
}

impl TlsConnector {
    /// Creates a connector that presents `identity` and trusts kubelet certificates signed by the CA `ca_pem`.
    ///
    /// # Errors
    /// Returns [`TlsError`] if the PEM data is malformed, or the key does not match the certificate.
    pub fn new(identity: &Identity, ca_pem: &str) -> Result<Self, TlsError> {
        let verifier = Verifier::new(certificates(ca_pem, "the kubelet CA")?);
        if verifier.subjects().is_empty() {
            return Err(TlsError::Pem { what: "the kubelet CA" });
        }

        Self::with_verifier(identity, verifier)
    }

    /// Creates a connector that presents `identity` and accepts any kubelet certificate. Anyone on the network path
    /// can then pose as a kubelet.
    ///
    /// # Errors
    /// Returns [`TlsError`] if the PEM data is malformed, or the key does not match the certificate.
    pub fn unverified(identity: &Identity) -> Result<Self, TlsError> {
        Self::with_verifier(identity, Verifier::insecure())
    }

    fn with_verifier(identity: &Identity, verifier: Verifier) -> Result<Self, TlsError> {
        let chain = certificates(&identity.cert_pem, "the client certificate")?;
        let key = private_key(&identity.key_pem, "the client key")?;

        let builder = verifier.client_config().map_err(TlsError::from_rustls)?;
        let config = builder.with_client_auth_cert(chain, key).map_err(TlsError::from_rustls)?;
        Ok(Self { tls: Arc::new(config).into() })
    }

    /// Uses the client certificate in `files` instead, which may be renewed while the connector is in use.
    #[must_use]
    pub fn following(self, files: &Arc<IdentityFiles>) -> Self {
        Self { tls: files.apply_to_client_config(rustls::ClientConfig::clone(self.tls.config())).into() }
    }

    fn without_verification(&self) -> tokio_rustls::TlsConnector {
        let mut config = rustls::ClientConfig::clone(self.tls.config());
        config.dangerous().set_certificate_verifier(Arc::new(Verifier::insecure()));
        // A verified connection must never resume this session.
        config.resumption = rustls::client::Resumption::disabled();

        Arc::new(config).into()
    }
}

impl fmt::Debug for TlsConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsConnector").finish_non_exhaustive()
    }
}

#[async_trait]
impl NodeConnector for TlsConnector {
    async fn connect(&self, target: Target) -> std::io::Result<Box<dyn Connection>> {
        match target {
            Target::Kubelet { node, verify } => {
                let dialled = async {
                    let name = ServerName::try_from(node.host.clone()).map_err(std::io::Error::other)?;
                    let stream = TcpConnector(EgressType::Cluster).open(&node.host, node.port).await?;
                    let tls = if verify { self.tls.clone() } else { self.without_verification() };
                    tls.connect(name, ReadAhead::new(stream)).await
                };
                Ok(Box::new(tokio::time::timeout(CONNECT_TIMEOUT, dialled).await??))
            }
            Target::Tunnel { node, verify, stream } => {
                // Verifying the name keeps a node from passing the stream on to another kubelet.
                let name = ServerName::try_from(node).map_err(std::io::Error::other)?;
                let tls = if verify { self.tls.clone() } else { self.without_verification() };
                Ok(Box::new(tokio::time::timeout(CONNECT_TIMEOUT, tls.connect(name, stream)).await??))
            }
            Target::Address { .. } => TcpConnector(EgressType::Cluster).connect(target).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use kube_api_pki::pki::{Pki, Subject};
    use rustls::SignatureScheme;

    use super::*;

    #[test]
    fn kubelet_client_presents_its_whole_chain() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::open(dir.path(), jiff::Timestamp::now()).unwrap();
        let mut identity = pki.client("kubelet-client", &Subject::new("apiserver")).unwrap();
        identity.cert_pem.push_str(pki.ca_pem());

        let connector = TlsConnector::unverified(&identity).unwrap();

        let resolver = &connector.tls.config().client_auth_cert_resolver;
        let presented = resolver.resolve(&[], &[SignatureScheme::ECDSA_NISTP256_SHA256]).unwrap();
        assert_eq!(presented.cert.len(), 2);
    }
}
