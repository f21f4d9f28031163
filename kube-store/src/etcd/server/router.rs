//! Routes the requests on a client port to gRPC, the JSON gateway, or the health and metrics endpoints.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::service::Routes;

use super::etcd_server::{EtcdServer, no_leader, not_supported_for_learner};
use super::gateway;
use super::http_endpoints::{self, HttpResponse, serve_endpoint};
use super::metrics::EtcdServerMetrics;
use crate::net::client_identity::ClientIdentity;

/// A tower service that serves plain HTTP requests itself and forwards the rest to the gRPC services.
#[derive(Debug, Clone)]
pub(super) struct RequestRouter {
    server: EtcdServer,
    /// The gRPC services, or `None` on a listener that serves only the health and metrics endpoints.
    routes: Option<Routes>,
    client_identity: ClientIdentity,
}

impl RequestRouter {
    pub(super) fn new(server: EtcdServer) -> Self {
        Self { routes: Some(server.routes().prepare()), server, client_identity: ClientIdentity::default() }
    }

    /// Creates a router that serves only the health and metrics endpoints.
    pub(super) fn health_and_metrics_only(server: EtcdServer) -> Self {
        Self { routes: None, server, client_identity: ClientIdentity::default() }
    }

    pub(super) fn metrics(&self) -> &Arc<EtcdServerMetrics> {
        &self.server.metrics
    }

    pub(super) fn max_message_bytes(&self) -> usize {
        self.server.config.max_message_bytes()
    }

    /// Handles a request to the JSON gateway, or returns 404 if the gateway is disabled.
    fn gateway(
        &self,
        request: http::Request<Body>,
    ) -> impl Future<Output = Result<HttpResponse, Infallible>> + use<> {
        let services = if self.server.config.json_gateway { self.routes.clone() } else { None };
        let server = self.server.clone();
        let client_identity = self.client_identity.clone();
        async move {
            Ok(match services {
                Some(services) => gateway::respond(server, services, client_identity, request).await,
                None => http_endpoints::not_found(),
            })
        }
    }

    /// Returns a clone for a connection with this client certificate identity.
    pub(super) fn with_client_identity(&self, client_identity: &ClientIdentity) -> Self {
        Self { client_identity: client_identity.clone(), ..self.clone() }
    }
}

impl Service<http::Request<Body>> for RequestRouter {
    type Response = HttpResponse;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<HttpResponse, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        match &mut self.routes {
            Some(routes) => Service::<http::Request<Body>>::poll_ready(routes, cx),
            None => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if gateway::is_gateway_path(request.uri().path()) {
            return self.gateway(request).boxed();
        }
        if request.method() == http::Method::GET {
            let server = self.server.clone();
            let uri = request.uri().clone();
            return async move { Ok(serve_endpoint(&server, &uri).await) }.boxed();
        }
        if let Err(status) = admit(&self.server, &request) {
            return async move { Ok(status.into_http()) }.boxed();
        }
        let Some(routes) = &mut self.routes else {
            return async { Ok(http_endpoints::not_found()) }.boxed();
        };
        request.extensions_mut().insert(self.client_identity.clone());
        routes.call(request).boxed()
    }
}

/// The methods that a learner serves. Range must also be serializable, which its handler checks.
const LEARNER_METHODS: [&str; 5] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/Snapshot",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
];

/// Rejects requests with `hasleader` while there is no leader, and methods that a learner does not serve.
pub(super) fn admit<B>(server: &EtcdServer, request: &http::Request<B>) -> Result<(), Status> {
    let requires_leader = request.headers().get("hasleader").is_some_and(|value| value == "true");
    if requires_leader && !server.group.has_leader() {
        return Err(no_leader());
    }
    if server.group.is_learner() && !LEARNER_METHODS.contains(&request.uri().path()) {
        return Err(not_supported_for_learner());
    }
    Ok(())
}
