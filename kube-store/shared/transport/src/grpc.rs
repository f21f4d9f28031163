//! gRPC channels over any connection.

use futures::TryFutureExt;
use http::Uri;
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint};

use crate::{Dialer, Stream};

/// Returns a channel to `origin` that connects on first use, and again when the connection is lost.
///
/// This function is not generic, since tonic compiles an HTTP/2 client for each type of connector.
pub fn lazy_channel(origin: Uri, dialer: Dialer) -> Channel {
    let connector = tower::service_fn(move |origin: Uri| {
        dialer.dial(origin.host().unwrap_or_default(), origin.port_u16().unwrap_or(80)).map_ok(TokioIo::new)
    });
    Endpoint::from(origin).connect_with_connector_lazy(connector)
}

/// Like [`lazy_channel`], for the Unix socket at `path`, or the abstract socket `@name`.
pub fn lazy_unix_channel(path: &str) -> Channel {
    let path = path.to_owned();
    let dialer = Dialer::new(move |_, _| {
        let path = path.clone();
        async move { Stream::connect_unix(&path).await }
    });
    lazy_channel(Uri::from_static("http://localhost"), dialer)
}
