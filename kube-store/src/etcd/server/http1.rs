//! Serves connections that do not start with the HTTP/2 preface: probes, Prometheus and JSON gateway clients.

use std::error::Error;
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::{Service, http};

use super::router::RequestRouter;
use crate::net::accepted_connection::AcceptedConnection;

/// Serves a connection until the client closes it. On `shutdown`, lets the in-flight request finish first.
pub(super) async fn serve(
    connection: AcceptedConnection,
    router: RequestRouter,
    shutdown: CancellationToken,
) {
    let builder = Builder::new(TokioExecutor::new());
    let service =
        TowerToHyperService::new(HyperBodyAdapter(router.with_client_identity(connection.client_identity())));
    let mut serving = pin!(builder.serve_connection(TokioIo::new(connection), service));
    let ended = tokio::select! {
        ended = serving.as_mut() => ended,
        () = shutdown.cancelled() => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "HTTP connection failed");
    }
}

/// Adapts hyper's request body type to the one that the router takes.
#[derive(Clone)]
struct HyperBodyAdapter(RequestRouter);

impl<B> Service<http::Request<B>> for HyperBodyAdapter
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    type Response = <RequestRouter as Service<http::Request<Body>>>::Response;
    type Error = <RequestRouter as Service<http::Request<Body>>>::Error;
    type Future = <RequestRouter as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        self.0.call(request.map(Body::new))
    }
}
