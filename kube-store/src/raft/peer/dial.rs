//! Opens gRPC connections to Raft peers.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::sync::watch;
use tonic::codegen::{Service, http};
use tonic::transport::{Channel, Endpoint};

use crate::net::byte_stream::AsyncByteStream;
use crate::net::dial::DialTarget;
use crate::{Error, Result};

/// The peer TLS client configuration (certificate and trusted CAs); it can be replaced while in use.
///
/// Requires the `raft` and `server` features.
pub type PeerTls = watch::Receiver<Arc<rustls::ClientConfig>>;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The HTTP/2 keep-alive interval; the keep-alive timeout is twice as long. It is short so that dead
/// connections do not linger for minutes after a partition heals.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Connects to the member at `url`.
pub(super) async fn dial(url: &str, tls: Option<&PeerTls>) -> Result<Channel> {
    let target = DialTarget::new(url, tls.map(|tls| tls.borrow().clone()))?;
    // The dialer handles TLS. Always pass `http://`, because tonic rejects schemes that it does not know.
    let endpoint =
        Endpoint::from_shared(format!("http://{}", target.authority())).map_err(unavailable_error)?;
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(2 * KEEP_ALIVE_INTERVAL)
        .keep_alive_while_idle(true);
    endpoint.connect_with_connector(PeerConnector(target)).await.map_err(unavailable_error)
}

fn unavailable_error(error: impl std::error::Error + 'static) -> Error {
    Error::Unavailable { reason: kube_shared_base::error_chain(&error) }
}

/// A tonic connector that opens connections to one peer.
struct PeerConnector(DialTarget);

impl Service<http::Uri> for PeerConnector {
    type Response = TokioIo<Box<dyn AsyncByteStream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Uri) -> Self::Future {
        let target = self.0.clone();
        Box::pin(async { target.connect().await.map(TokioIo::new) })
    }
}
