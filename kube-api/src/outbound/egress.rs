//! The proxy that calls to URLs go through.

use std::io;
use std::sync::OnceLock;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use tokio::io::{AsyncRead, AsyncWrite};

use super::refusal;
use crate::ApiServer;

/// A connection, direct or through the proxy.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

type Tunnel = BoxFuture<'static, io::Result<Box<dyn Stream>>>;
type Proxy = Box<dyn Fn(&str, u16) -> Option<Tunnel> + Send + Sync>;

static PROXY: OnceLock<Proxy> = OnceLock::new();

impl ApiServer {
    /// Sets the proxy through which all servers of this process call the URLs of admission, conversion, audit, authentication and authorization
    /// webhooks and of OIDC issuers, as `HTTPS_PROXY` does upstream. Services are always called directly. Only the first call counts.
    ///
    /// `tunnel` gets host and port, and returns a connection to them, or `None` for a direct one; the crate `kube-api-dial` makes both. Names
    /// are then the proxy's to resolve, and to refuse.
    pub fn set_egress_proxy<S>(
        tunnel: impl Fn(&str, u16) -> Option<BoxFuture<'static, io::Result<S>>> + Send + Sync + 'static,
    ) where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let boxed = |stream: S| Box::new(stream) as Box<dyn Stream>;
        PROXY.get_or_init(|| Box::new(move |host, port| Some(tunnel(host, port)?.map_ok(boxed).boxed())));
    }
}

/// A connection through the proxy, if that is the way. An address that may not be called is not handed to it: the direct way refuses that.
pub(crate) fn tunnel(host: &str, port: u16) -> Option<Tunnel> {
    let is_refused = host.parse().is_ok_and(|address| refusal(address, false).is_some());
    PROXY.get().filter(|_| !is_refused)?(host, port)
}
