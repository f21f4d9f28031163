//! Upgrade requests from in-process callers. Only a connection can be upgraded, so each such request gets an
//! in-memory connection.

use futures::StreamExt;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::upgrade::OnUpgrade;
use hyper::{client, server};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use kube_api_http::body::Body;
use kube_api_schema::error::Error;

use super::call::RequestBody;
use super::{AsUser, ResponseFuture, box_body, respond};

/// The buffer size of the in-memory connection per direction, in bytes.
const BUFFER_SIZE: usize = 64 * 1024;

/// Whether a request asks for an upgrade, but has not arrived over a connection that could be upgraded.
pub(super) fn is_needed<B>(request: &Request<B>) -> bool {
    request.headers().contains_key(http::header::UPGRADE) && request.extensions().get::<OnUpgrade>().is_none()
}

/// Sends a request to the server over a new in-memory connection.
pub(super) fn call_over_duplex(service: AsUser, request: Request<RequestBody>) -> ResponseFuture {
    Box::pin(async move {
        match send_request(service, request).await {
            Ok(response) => Ok(response),
            Err(error) => Ok(respond::error(&Error::internal(error))),
        }
    })
}

async fn send_request(user: AsUser, request: Request<RequestBody>) -> hyper::Result<Response<Body>> {
    let (client_io, server_io) = tokio::io::duplex(BUFFER_SIZE);

    // Both ends run in tasks of their own, because the connection outlives this call.
    let service = tower::service_fn(move |request: Request<hyper::body::Incoming>| {
        user.handle_request(box_body(request))
    });
    let server_connection = server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(server_io), TowerToHyperService::new(service));
    tokio::spawn(server_connection.with_upgrades());

    let (mut sender, client_connection) = client::conn::http1::handshake(TokioIo::new(client_io)).await?;
    tokio::spawn(client_connection.with_upgrades());

    // Errors in the response's body are dropped, because a `Body` cannot carry them.
    let (parts, body) = sender.send_request(request).await?.into_parts();
    let chunks = body.into_data_stream().filter_map(|chunk| std::future::ready(chunk.ok()));
    Ok(Response::from_parts(parts, Body::stream(chunks)))
}
