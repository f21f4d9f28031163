//! etcd's `Watch` gRPC service, which multiplexes many watches on one stream.

mod encode;
mod event_buffer;
mod session;
mod subscription;
mod tonic_stream;

use std::task::{Context, Poll};

use bytes::BytesMut;
use tonic::codegen::http;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Status};

pub(super) use self::event_buffer::SharedEventBuffers;
use self::session::WatchSession;
pub(super) use self::tonic_stream::{WatchResponseStream, serve_tonic_stream};
use super::auth::StreamCredentials;
use super::etcd_server::{EtcdServer, no_leader};
use super::metrics::{GaugeGuard, code_of};
use super::rpc::{
    ClientDisconnectedError, H2Responder, MessageDecoder, ResponseSender, deadline_exceeded, grpc_timeout,
    send_error, wait_for_deadline,
};
use crate::etcd::r#gen::etcdserverpb as pb;

/// The transport of a Watch stream: requests in, encoded responses out.
trait WatchTransport {
    /// Polls for the next request. Returns `None` once the client has closed its side.
    fn poll_request(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<pb::WatchRequest>, Status>>;

    /// Waits until the client accepts data, then sends as much of the framed responses in `buffer` as fits.
    async fn send(&mut self, buffer: &mut BytesMut) -> Result<(), ClientDisconnectedError>;

    /// Resolves when the client disconnects.
    async fn closed(&mut self);
}

/// A Watch stream on the direct HTTP/2 fast path.
struct H2Transport {
    requests: MessageDecoder,
    output: ResponseSender,
}

impl WatchTransport for H2Transport {
    fn poll_request(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<pb::WatchRequest>, Status>> {
        self.requests.poll_next(cx)
    }

    async fn send(&mut self, buffer: &mut BytesMut) -> Result<(), ClientDisconnectedError> {
        self.output.send(buffer).await
    }

    async fn closed(&mut self) {
        self.output.closed().await;
    }
}

/// The reason why a Watch stream ended.
enum WatchStreamEndReason {
    /// The client disconnected.
    ClientDisconnected,
    /// The server ends the stream with this status.
    ClosedByServer(Result<(), Status>),
}

/// Serves a Watch stream until the client disconnects or the server ends it.
pub(super) async fn call(
    server: &EtcdServer,
    request: http::Request<h2::RecvStream>,
    mut respond: H2Responder,
) {
    let in_flight = server.metrics.calls.begin(request.uri().path());
    let timeout = grpc_timeout(request.headers());
    let (parts, body) = request.into_parts();
    let metadata = MetadataMap::from_headers(parts.headers);
    let guard = StreamCredentials::new(server, &tonic::Request::from_parts(metadata, Extensions::new(), ()));
    // Reject a stream with an invalid token immediately.
    if let Err(status) = guard.caller().await {
        in_flight.end(status.code());
        return send_error(&mut respond, &status);
    }
    let Ok(output) = ResponseSender::begin(&mut respond) else { return };
    let mut client =
        H2Transport { requests: MessageDecoder::new(body, server.config.max_message_bytes()), output };
    let ended = tokio::select! {
        ended = serve(server, guard, &mut client) => ended,
        () = wait_for_deadline(timeout) => WatchStreamEndReason::ClosedByServer(Err(deadline_exceeded())),
    };
    if let WatchStreamEndReason::ClosedByServer(outcome) = ended {
        in_flight.end(code_of(&outcome));
        client.output.end(outcome);
    }
}

async fn serve(
    server: &EtcdServer,
    guard: StreamCredentials,
    client: &mut impl WatchTransport,
) -> WatchStreamEndReason {
    let _stream = GaugeGuard::new(&server.metrics.watch_streams);
    let requires_leader = guard.requires_leader();
    let mut session = WatchSession::new(server, guard);
    let mut leaderless = std::pin::pin!(async {
        if requires_leader {
            server.group.wait_until_leaderless().await
        } else {
            std::future::pending().await
        }
    });

    let mut more_requests = true;
    loop {
        // Send all pending events before reading a request, whose answer must not land inside a response that is
        // only partly encoded.
        let is_drained = session.collect().await;
        if !session.buffer.is_empty() {
            let sent = tokio::select! {
                sent = client.send(&mut session.buffer) => sent,
                () = server.shutdown.cancelled() => return WatchStreamEndReason::ClosedByServer(Ok(())),
            };
            if sent.is_err() {
                return WatchStreamEndReason::ClientDisconnected;
            }
            continue;
        }
        if !is_drained {
            continue;
        }
        let next = tokio::select! {
            next = next_request(client, more_requests) => next,
            () = session.wake.notified() => continue,
            () = server.shutdown.cancelled() => return WatchStreamEndReason::ClosedByServer(Ok(())),
            // End the stream when there is no leader, so that the client fails over to a member that has a leader.
            () = &mut leaderless => return WatchStreamEndReason::ClosedByServer(Err(no_leader())),
        };
        let request = match next {
            Ok(Some(request)) => request,
            // A client that has half-closed the stream may still read.
            Ok(None) => {
                more_requests = false;
                continue;
            }
            Err(ended) => return ended,
        };
        // Handling a request may be slow or wait for a leader, so keep it cancellable.
        tokio::select! {
            () = session.handle(request) => {}
            () = client.closed() => return WatchStreamEndReason::ClientDisconnected,
            () = server.shutdown.cancelled() => return WatchStreamEndReason::ClosedByServer(Ok(())),
            () = &mut leaderless => return WatchStreamEndReason::ClosedByServer(Err(no_leader())),
        }
    }
}

/// Waits for the next request or, once the client has half-closed the stream, for its disconnect.
async fn next_request(
    client: &mut impl WatchTransport,
    more: bool,
) -> Result<Option<pb::WatchRequest>, WatchStreamEndReason> {
    if more {
        let request = std::future::poll_fn(|cx| client.poll_request(cx)).await;
        // End the stream with the read error. A client that sent a malformed request receives that status; a
        // disconnected client does not.
        return request.map_err(|status| WatchStreamEndReason::ClosedByServer(Err(status)));
    }
    client.closed().await;
    Err(WatchStreamEndReason::ClientDisconnected)
}
