//! The proxy that calls to URLs go through.

use std::io;
use std::sync::OnceLock;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

use super::refusal;

/// A connection, direct or through the proxy.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

type Tunnel = BoxFuture<'static, io::Result<Box<dyn Stream>>>;
type Proxy = Box<dyn Fn(&str, u16) -> Option<Tunnel> + Send + Sync>;

pub(crate) static PROXY: OnceLock<Proxy> = OnceLock::new();

/// A connection through the proxy, if that is the way. An address that may not be called is not handed to it: the direct way refuses that.
pub(crate) fn tunnel(host: &str, port: u16) -> Option<Tunnel> {
    let is_refused = host.parse().is_ok_and(|address| refusal(address, false).is_some());
    PROXY.get().filter(|_| !is_refused)?(host, port)
}
