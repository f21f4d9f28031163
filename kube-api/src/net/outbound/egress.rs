//! The optional egress proxy for outbound calls to URLs.

use std::io;
use std::sync::OnceLock;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

use super::address::{LoopbackPolicy, check_address};

/// A byte stream, either direct or tunneled through the egress proxy.
pub(crate) trait EgressStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> EgressStream for T {}

type EgressTunnelFuture = BoxFuture<'static, io::Result<Box<dyn EgressStream>>>;
type EgressProxyDialer = Box<dyn Fn(&str, u16) -> Option<EgressTunnelFuture> + Send + Sync>;

pub(crate) static PROXY: OnceLock<EgressProxyDialer> = OnceLock::new();

/// Opens a tunnel through the egress proxy, if one applies to the host. A blocked IP address is never sent to
/// the proxy, so that the direct path can reject it.
pub(crate) fn tunnel(host: &str, port: u16) -> Option<EgressTunnelFuture> {
    let is_blocked = host.parse().is_ok_and(|address| check_address(address, LoopbackPolicy::Deny).is_err());
    if is_blocked {
        return None;
    }
    let dial = PROXY.get()?;
    dial(host, port)
}
