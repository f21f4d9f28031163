//! A client for gRPC calls to a plugin on a Unix socket.

use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use http::uri::PathAndQuery;
use kube_shared_transport::grpc::lazy_unix_channel;
use prost::Message;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

/// The codes with which a call fails without a verdict on its request.
const TRANSIENT_CODES: [Code; 5] =
    [Code::Aborted, Code::Cancelled, Code::DeadlineExceeded, Code::ResourceExhausted, Code::Unavailable];

/// A gRPC client that connects lazily, and reconnects when the connection is lost.
#[derive(Debug)]
pub struct UnixGrpcClient {
    channel: Channel,
    timeout: Duration,
}

/// A failed gRPC call.
#[derive(Debug, thiserror::Error)]
#[error("{}desc = {message}", code_prefix(*.code))]
pub struct GrpcError {
    code: Code,
    message: String,
}

impl UnixGrpcClient {
    /// Creates a client for the socket at `path`, or for the abstract socket `@name`.
    pub fn new(path: &str, timeout: Duration) -> Self {
        Self { channel: lazy_unix_channel(path), timeout }
    }

    /// Calls `method`, a path such as `/v2.KeyManagementService/Status`.
    pub async fn call<Q, A>(&self, method: &'static str, request: Q) -> Result<A, GrpcError>
    where
        Q: Message + Default + 'static,
        A: Message + Default + 'static,
    {
        let mut client = Grpc::new(self.channel.clone());
        let codec = ProstCodec::<Q, A>::default();
        let pending = tokio::time::timeout(self.timeout, async {
            client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            client.unary(tonic::Request::new(request), PathAndQuery::from_static(method), codec).await
        });
        let response =
            pending.await.unwrap_or_else(|_| Err(Status::deadline_exceeded("context deadline exceeded")));
        Ok(response?.into_inner())
    }

    /// Starts a bidirectional stream, to which the timeout does not apply. Dropping both directions cancels it.
    pub async fn stream<Q, A>(
        self,
        method: &'static str,
        requests: futures::channel::mpsc::Receiver<Q>,
    ) -> Result<BoxStream<'static, Result<A, GrpcError>>, GrpcError>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let mut client = Grpc::new(self.channel);
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let request = tonic::Request::new(requests);
        let path = PathAndQuery::from_static(method);
        let responses = client.streaming(request, path, ProstCodec::<Q, A>::default()).await?;
        Ok(responses.into_inner().map_err(GrpcError::from).boxed())
    }
}

impl From<Status> for GrpcError {
    fn from(status: Status) -> Self {
        Self { code: status.code(), message: status.message().to_owned() }
    }
}

impl GrpcError {
    /// Returns the name of the status code, such as `Unavailable`.
    pub fn code_name(&self) -> String {
        format!("{:?}", self.code)
    }

    /// Returns whether the same call may succeed later.
    pub fn is_transient(&self) -> bool {
        // A plugin often passes on the gRPC error of its own backend as the message of another code.
        TRANSIENT_CODES.contains(&self.code) || quotes_transient_error(&self.message)
    }
}

/// Returns whether a message quotes, in the form that Go's gRPC library gives it, an error after which the same
/// call may succeed.
pub fn quotes_transient_error(message: &str) -> bool {
    TRANSIENT_CODES.iter().any(|code| message.contains(&code_prefix(*code)))
}

/// Returns the start of an error's text in Go's gRPC library, which [`GrpcError`] prints too.
fn code_prefix(code: Code) -> String {
    format!("rpc error: code = {code:?} ")
}
