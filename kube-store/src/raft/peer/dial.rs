//! Connecting to another member.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::sync::watch;
use tonic::codegen::{Service, http};
use tonic::transport::{Channel, Endpoint};

use crate::etcd::dial::{Io, Target};
use crate::{Error, Result};

/// The peer TLS client configuration (certificate and trusted CAs); it can be replaced while in use.
pub type PeerTls = watch::Receiver<Arc<rustls::ClientConfig>>;

/// How long a connection may take to be made.
const CONNECT: Duration = Duration::from_secs(2);
/// How often a connection is asked whether it is alive, and how long it may take to say so: a partition must not leave
/// connections behind that wait for minutes after it has ended.
const ALIVE: Duration = Duration::from_secs(1);

/// Connects to the member at `url`.
pub(super) async fn dial(url: &str, tls: Option<&PeerTls>) -> Result<Channel> {
    let target = Target::new(url, tls.map(|tls| tls.borrow().clone()))?;
    // TLS is the dialer's; the layer above would refuse a scheme whose meaning it does not know.
    let endpoint = Endpoint::from_shared(format!("http://{}", target.authority())).map_err(unreachable)?;
    let endpoint = endpoint
        .connect_timeout(CONNECT)
        .http2_keep_alive_interval(ALIVE)
        .keep_alive_timeout(2 * ALIVE)
        .keep_alive_while_idle(true);
    endpoint.connect_with_connector(Dialer(target)).await.map_err(unreachable)
}

fn unreachable(error: impl std::error::Error) -> Error {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    let reason = format!("{error}{}", causes.map(|cause| format!(": {cause}")).collect::<String>());
    Error::Unavailable { reason }
}

/// Makes one connection.
struct Dialer(Target);

impl Service<http::Uri> for Dialer {
    type Response = TokioIo<Box<dyn Io>>;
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
