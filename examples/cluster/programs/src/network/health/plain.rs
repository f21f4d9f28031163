//! A server for health and metrics pages over plain HTTP.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use kube_cluster_compose::Failure;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use super::{TEXT, TextResponse, metrics, warn_not_serving};

/// The maximum number of concurrent connections per listener.
const MAX_CONNECTIONS: usize = 128;
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves `/metrics` without authentication. Only logs a warning if the port is in use.
pub async fn serve_metrics(address: SocketAddr, registry: Registry) {
    let handler = move |request: &Request<Incoming>| {
        if request.uri().path() != "/metrics" {
            return respond(not_found());
        }
        let page = metrics::render(&registry, None, request);
        respond((StatusCode::OK, page.content_type, page.body))
    };

    serve(address, handler).await.unwrap_or_else(warn_not_serving);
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
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(HEADER_READ_TIMEOUT / 100).await;
            continue;
        };

        let handler = handler.clone();
        tokio::spawn(async move {
            let service = service_fn(|request| std::future::ready(Ok::<_, Infallible>(handler(&request))));
            let mut server = http1::Builder::new();
            server.keep_alive(false).timer(TokioTimer::new()).header_read_timeout(HEADER_READ_TIMEOUT);
            _ = tokio::time::timeout(
                HEADER_READ_TIMEOUT * 2,
                server.serve_connection(TokioIo::new(stream), service),
            )
            .await;
            drop(slot);
        });
    }
}

pub(crate) fn respond(
    (status, content_type, body): (StatusCode, &'static str, impl Into<Bytes>),
) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(content_type));
    headers.insert(http::header::X_CONTENT_TYPE_OPTIONS, http::HeaderValue::from_static("nosniff"));
    response
}

pub(crate) fn not_found() -> TextResponse {
    (StatusCode::NOT_FOUND, TEXT, "404 page not found\n".into())
}
