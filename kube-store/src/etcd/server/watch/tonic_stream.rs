//! Serves Watch streams that arrive through tonic instead of the HTTP/2 fast path.

use std::task::{Context, Poll};

use bytes::{Buf, BytesMut};
use futures::Stream;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::super::auth::StreamCredentials;
use super::super::etcd_server::EtcdServer;
use super::super::rpc::{ClientDisconnectedError, GRPC_PREFIX_LEN};
use super::{WatchStreamEndReason, WatchTransport, serve};
use crate::etcd::r#gen::etcdserverpb as pb;

/// The response stream of tonic's Watch handler.
pub(in super::super) type WatchResponseStream = ReceiverStream<Result<pb::WatchResponse, Status>>;

/// The number of responses buffered for the client.
const RESPONSE_QUEUE_LEN: usize = 16;

struct TonicTransport {
    requests: Streaming<pb::WatchRequest>,
    responses: mpsc::Sender<Result<pb::WatchResponse, Status>>,
    /// The bytes of a response that is not completely encoded yet.
    partial: BytesMut,
}

/// Spawns a task that serves the watches in `requests` until the client disconnects.
pub(in super::super) fn serve_tonic_stream(
    server: EtcdServer,
    guard: StreamCredentials,
    requests: Streaming<pb::WatchRequest>,
) -> WatchResponseStream {
    let (responses, receiver) = mpsc::channel(RESPONSE_QUEUE_LEN);
    tokio::spawn(async move {
        let mut client = TonicTransport { requests, responses, partial: BytesMut::new() };
        if let WatchStreamEndReason::ClosedByServer(Err(status)) = serve(&server, guard, &mut client).await {
            // Ignore a failed send of the final status: the client may have disconnected.
            let _ = client.responses.send(Err(status)).await;
        }
    });
    ReceiverStream::new(receiver)
}

impl WatchTransport for TonicTransport {
    fn poll_request(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<pb::WatchRequest>, Status>> {
        std::pin::Pin::new(&mut self.requests).poll_next(cx).map(Option::transpose)
    }

    async fn send(&mut self, buffer: &mut BytesMut) -> Result<(), ClientDisconnectedError> {
        self.partial.unsplit(buffer.split());
        while let Some(mut prefix) = self.partial.get(1..GRPC_PREFIX_LEN) {
            let length = GRPC_PREFIX_LEN + prefix.get_u32() as usize;
            if self.partial.len() < length {
                break;
            }
            let message = self.partial.split_to(length).freeze().slice(GRPC_PREFIX_LEN..);
            let response = pb::WatchResponse::decode(message).map_err(|_| ClientDisconnectedError)?;
            self.responses.send(Ok(response)).await.map_err(|_| ClientDisconnectedError)?;
        }
        Ok(())
    }

    async fn closed(&mut self) {
        self.responses.closed().await;
    }
}
