//! Sessions of callers in this process. Only a connection can be upgraded, so such a request gets one in memory.

use futures::StreamExt;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::upgrade::OnUpgrade;
use hyper::{client, server};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use kube_api_schema::error::Error;
use kube_api_storage::body::Body;

use super::call::Incoming;
use super::{AsUser, ResponseFuture, answer, boxed};

/// Bytes on their way, in each direction.
const ROOM: usize = 64 * 1024;

pub(super) fn is_needed<B>(request: &Request<B>) -> bool {
    request.headers().contains_key(http::header::UPGRADE) && request.extensions().get::<OnUpgrade>().is_none()
}

pub(super) fn through(service: AsUser, request: Request<Incoming>) -> ResponseFuture {
    Box::pin(async move {
        Ok(ask(service, request).await.unwrap_or_else(|error| answer::error(&Error::internal(error))))
    })
}

async fn ask(user: AsUser, request: Request<Incoming>) -> hyper::Result<Response<Body>> {
    let service =
        tower::service_fn(move |request: Request<hyper::body::Incoming>| user.answered(boxed(request)));
    let (near, far) = tokio::io::duplex(ROOM);
    let served = server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(far), TowerToHyperService::new(service));
    tokio::spawn(served.with_upgrades());
    let (mut sender, connection) = client::conn::http1::handshake(TokioIo::new(near)).await?;
    tokio::spawn(connection.with_upgrades());
    let response = sender.send_request(request).await?;
    Ok(response
        .map(|body| Body::stream(body.into_data_stream().filter_map(|piece| std::future::ready(piece.ok())))))
}
