//! The node's end of a tunnel.

use std::convert::Infallible;
use std::io;

use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::executor::TunnelExecutor;
use super::{CONNECTION_WINDOW, MAX_STREAMS, PATH, PING_INTERVAL, PING_TIMEOUT, PROTOCOL, STREAM_WINDOW};
use crate::net::node::Connection;
use crate::net::node::relay::relay;

/// Returns the HTTP/1.1 request that opens a tunnel. An API server that accepts it responds with 101.
pub fn request() -> Request<()> {
    let mut request = Request::new(());
    *request.uri_mut() = Uri::from_static(PATH);
    request.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    request.headers_mut().insert(UPGRADE, HeaderValue::from_static(PROTOCOL));
    request
}

/// Relays each stream of `tunnel` to a connection from `connect_kubelet`, until the API server closes the tunnel.
/// Dropping the future closes all streams.
///
/// # Errors
/// Fails if the connection breaks, or the API server stops answering pings.
pub async fn serve<F, C>(tunnel: impl Connection + 'static, connect_kubelet: impl Fn() -> F) -> io::Result<()>
where
    F: Future<Output = io::Result<C>> + Send + 'static,
    C: Connection + 'static,
{
    // hyper starts its pings only after the client's preface.
    let mut tunnel = BufReader::new(tunnel);
    timeout(PING_TIMEOUT, tunnel.fill_buf()).await??;

    let executor = TunnelExecutor(CancellationToken::new());
    let _close_streams = executor.0.clone().drop_guard();

    let mut builder = http2::Builder::new(executor.clone());
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);

    let service = service_fn(move |request| accept_stream(request, connect_kubelet(), executor.clone()));
    builder.serve_connection(TokioIo::new(tunnel), service).await.map_err(io::Error::other)
}

async fn accept_stream<C: Connection + 'static>(
    request: Request<Incoming>,
    kubelet: impl Future<Output = io::Result<C>>,
    executor: TunnelExecutor,
) -> Result<Response<String>, Infallible> {
    let mut response = Response::default();

    match kubelet.await {
        Ok(kubelet) => executor.execute(async move {
            let stream = hyper::upgrade::on(request).await.map_err(io::Error::other)?;
            relay(TokioIo::new(stream), kubelet).await
        }),
        Err(error) => {
            tracing::debug!(%error, "failed to connect a tunnel stream to the kubelet");
            *response.status_mut() = StatusCode::BAD_GATEWAY;
        }
    }
    Ok(response)
}
