//! Opens TCP, proxy and TLS connections to registries.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::{HeaderValue, Uri, uri::Scheme};
use hyper_util::rt::TokioIo;
use kube_shared_transport::{Proxies, Stream};
use rustls::ClientConfig;
use tokio::sync::OnceCell;

use super::redirect::{host, port};
use super::tls::TlsSettings;

/// The timeout for probing whether a localhost registry speaks TLS.
const TLS_PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// An HTTP connector that uses TLS for `https` URIs.
#[derive(Debug, Clone)]
pub(super) struct RegistryConnector {
    tls: TlsSettings,
    proxies: Proxies,
    /// The TLS client config, built lazily because it loads the system CAs.
    client_config: Arc<OnceCell<Arc<ClientConfig>>>,
    timeout: Duration,
}

impl RegistryConnector {
    pub(super) fn new(tls: TlsSettings, proxies: Proxies, timeout: Duration) -> Self {
        Self { tls, proxies, client_config: Arc::default(), timeout }
    }

    /// Returns the `Proxy-Authorization` header for a plain HTTP request that goes through a proxy.
    pub(super) fn proxy_authorization(&self, uri: &Uri) -> Option<HeaderValue> {
        // An HTTPS request is tunneled, so the header would reach the registry instead of the proxy.
        if uri.scheme() != Some(&Scheme::HTTP) {
            return None;
        }
        match self.proxies.for_http(host(uri), port(uri)) {
            Ok(Some(proxy)) => proxy.authorization(),
            // Connecting reports an invalid proxy setting.
            Ok(None) | Err(_) => None,
        }
    }

    async fn connect(&self, uri: &Uri) -> io::Result<Stream> {
        let host = host(uri);
        let port = port(uri);
        if uri.scheme() != Some(&Scheme::HTTPS) {
            return match self.proxies.for_http(host, port)? {
                Some(proxy) => proxy.forward(host, port).await,
                None => Stream::connect(host, port).await,
            };
        }

        let stream = match self.proxies.for_https(host, port)? {
            Some(proxy) => proxy.tunnel(host, port).await?,
            None => Stream::connect(host, port).await?,
        };
        let config = self.client_config.get_or_try_init(|| self.build_client_config()).await?;
        stream.secure(host, config.clone()).await
    }

    async fn build_client_config(&self) -> io::Result<Arc<ClientConfig>> {
        let tls = self.tls.clone();
        tokio::task::spawn_blocking(move || tls.client_config()).await?
    }
}

impl tower::Service<Uri> for RegistryConnector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            match tokio::time::timeout(connector.timeout, connector.connect(&uri)).await {
                Ok(stream) => stream.map(TokioIo::new),
                Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "connection timed out")),
            }
        })
    }
}

/// Returns whether a localhost server responds to a TLS handshake, with any certificate or an alert.
pub(super) async fn speaks_tls(uri: &Uri, timeout: Duration) -> bool {
    match tokio::time::timeout(TLS_PROBE_TIMEOUT.min(timeout), insecure_handshake(uri)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => is_tls_alert(error),
        Err(_) => false,
    }
}

async fn insecure_handshake(uri: &Uri) -> io::Result<Stream> {
    let config = TlsSettings::insecure().client_config()?;
    let stream = Stream::connect(host(uri), port(uri)).await?;
    stream.secure(host(uri), config).await
}

/// Returns whether a handshake has failed because the server refused it in TLS.
fn is_tls_alert(error: io::Error) -> bool {
    // The transport reports a failure to agree on a version or a cipher as `Unsupported`, without rustls' error.
    error.kind() == io::ErrorKind::Unsupported
        || matches!(error.downcast(), Ok(rustls::Error::AlertReceived(_)))
}
