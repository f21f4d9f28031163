//! The gRPC health checking service. As in etcd, it covers only the server as a whole, not named services.

use std::pin::Pin;

use futures::{Stream, StreamExt, stream};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, async_trait};
use tonic_health::pb::health_check_response::ServingStatus as Code;
use tonic_health::pb::health_server;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::etcd_server::RpcResult;

/// Always reports `SERVING`, because a server that is not serving accepts no connections.
#[derive(Debug, Clone)]
pub(super) struct GrpcHealthService {
    /// Ends the Watch streams on shutdown.
    pub(super) shutdown: CancellationToken,
}

fn response(status: Code) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

#[async_trait]
impl health_server::Health for GrpcHealthService {
    async fn check(&self, request: Request<HealthCheckRequest>) -> RpcResult<HealthCheckResponse> {
        match request.get_ref().service.as_str() {
            "" => Ok(Response::new(response(Code::Serving))),
            _ => Err(Status::not_found("unknown service")),
        }
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    /// Sends the status once and keeps the stream open, because the status never changes.
    async fn watch(&self, request: Request<HealthCheckRequest>) -> RpcResult<Self::WatchStream> {
        let known = request.get_ref().service.is_empty();
        let status = if known { Code::Serving } else { Code::ServiceUnknown };
        let once = stream::iter([Ok(response(status))]);
        let ended = self.shutdown.clone().cancelled_owned();
        Ok(Response::new(once.chain(stream::pending()).take_until(ended).boxed()))
    }
}
