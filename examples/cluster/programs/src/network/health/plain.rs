//! A server for health and metrics pages over plain HTTP.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use kube_cluster_compose::Failure;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use super::{TextResponse, metrics, warn_not_serving};

/// The maximum number of concurrent connections per listener.
const MAX_CONNECTIONS: usize = 128;
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time for which a connection holds one of the [`MAX_CONNECTIONS`] slots.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(20);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves `/metrics` without authentication. Only logs a warning if the port is in use.
pub async fn serve_metrics(address: SocketAddr, registry: Registry) {
    let serving = serve(address, move |request| {
        if request.uri().path() != "/metrics" {
            return TextResponse::not_found().into_http();
        }
        metrics::render(&registry, None, request).into_http()
    });

    if let Err(error) = serving.await {
        warn_not_serving(error);
    }
}

/// Serves until the future is dropped. Port 0 disables the server.
pub(crate) async fn serve(
    address: SocketAddr,
    handler: impl Fn(&Request<Incoming>) -> Response<Full<Bytes>> + Send + Sync + 'static,
) -> Result<(), Failure> {
    if address.port() == 0 {
        return Ok(());
    }
    let listener =
        TcpListener::bind(address).await.map_err(|error| format!("listening on {address}: {error}"))?;
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let handler = Arc::new(handler);

    loop {
        let slot = slots.clone().acquire_owned().await?;
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                // An error such as a lack of file descriptors would repeat at once.
                tracing::debug!(%error, %address, "failed to accept a connection; retrying");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };

        let handler = handler.clone();
        tokio::spawn(async move {
            let service = service_fn(|request| std::future::ready(Ok::<_, Infallible>(handler(&request))));
            let mut server = http1::Builder::new();
            server.keep_alive(false).timer(TokioTimer::new()).header_read_timeout(HEADER_READ_TIMEOUT);

            // A connection that fails or times out concerns only its client.
            let connection = server.serve_connection(TokioIo::new(stream), service);
            let _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
            drop(slot);
        });
    }
}
