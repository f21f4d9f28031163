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

pub(super) fn is_needed<B>(request: &Request<B>) -> bool {
    request.headers().contains_key(http::header::UPGRADE) && request.extensions().get::<OnUpgrade>().is_none()
}

pub(super) fn call_over_duplex(service: AsUser, request: Request<RequestBody>) -> ResponseFuture {
    Box::pin(async move {
        Ok(send_request(service, request)
            .await
            .unwrap_or_else(|error| respond::error(&Error::internal(error))))
    })
}

async fn send_request(user: AsUser, request: Request<RequestBody>) -> hyper::Result<Response<Body>> {
    let service = tower::service_fn(move |request: Request<hyper::body::Incoming>| {
        user.handle_request(box_body(request))
    });
    let (client_io, server_io) = tokio::io::duplex(BUFFER_SIZE);
    let served = server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(server_io), TowerToHyperService::new(service));
    tokio::spawn(served.with_upgrades());
    let (mut sender, connection) = client::conn::http1::handshake(TokioIo::new(client_io)).await?;
    tokio::spawn(connection.with_upgrades());
    let response = sender.send_request(request).await?;
    Ok(response
        .map(|body| Body::stream(body.into_data_stream().filter_map(|chunk| std::future::ready(chunk.ok())))))
}
