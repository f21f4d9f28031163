//! Terminates TLS.

use std::io;
use std::sync::Arc;

use kube_shared_transport::{accept_tls, crypto_provider};
use rustls::ServerConfig;
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::server::TlsStream;

use crate::annotations::client_auth::CertificateRequest;

/// Performs the server's side of TLS handshakes.
#[derive(Clone)]
pub(crate) struct TlsAcceptor(Arc<ServerConfig>);

impl TlsAcceptor {
    /// Creates an acceptor that offers HTTP/2 and HTTP/1.1.
    pub(crate) fn new(certificates: Arc<dyn ResolvesServerCert>) -> Result<Self, rustls::Error> {
        let builder = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
        let builder = builder.with_safe_default_protocol_versions()?;
        let mut config = builder.with_no_client_auth().with_cert_resolver(certificates);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Self(Arc::new(config)))
    }

    pub(crate) fn without_alpn(&self) -> Self {
        let mut config = ServerConfig::clone(&self.0);
        config.alpn_protocols.clear();
        Self(Arc::new(config))
    }

    /// Returns an acceptor that requests a client certificate. It resumes no session, so that every client proves
    /// anew that it has its key, and no session keeps a chain in memory.
    pub(crate) fn with_certificate_request(
        &self,
        request: CertificateRequest,
    ) -> Result<Self, rustls::Error> {
        let builder = ServerConfig::builder_with_provider(self.0.crypto_provider().clone());
        let builder =
            builder.with_safe_default_protocol_versions()?.with_client_cert_verifier(Arc::new(request));
        let mut config = builder.with_cert_resolver(self.0.cert_resolver.clone());
        config.alpn_protocols.clone_from(&self.0.alpn_protocols);
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Self(Arc::new(config)))
    }

    pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        accept_tls(Arc::clone(&self.0), stream).await
    }
}
