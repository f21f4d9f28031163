//! The egress proxy.

use std::io;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use tokio::io::{AsyncRead, AsyncWrite};

use super::ApiServer;
use crate::net::outbound::egress::{PROXY, Stream};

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
