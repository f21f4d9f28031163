//! Sends gRPC responses on an HTTP/2 stream: headers, messages and status trailers.

use std::future::poll_fn;

use bytes::{Bytes, BytesMut};
use h2::SendStream;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use tonic::Status;
use tonic::codegen::http;

use super::connection::H2Responder;

/// The error for a client that has disconnected or reset the stream.
#[derive(Debug)]
pub(in super::super) struct ClientDisconnectedError;

impl From<h2::Error> for ClientDisconnectedError {
    fn from(_: h2::Error) -> Self {
        Self
    }
}

/// The sending half of a gRPC response stream.
pub(in super::super) struct ResponseSender(SendStream<Bytes>);

impl ResponseSender {
    /// Sends the response headers and returns the stream.
    pub(in super::super) fn begin(respond: &mut H2Responder) -> Result<Self, ClientDisconnectedError> {
        Ok(Self(respond.send_response(response_head(), false)?))
    }

    /// Waits for flow control capacity, then sends as much of `buffer` as fits.
    pub(in super::super) async fn send(
        &mut self,
        buffer: &mut BytesMut,
    ) -> Result<(), ClientDisconnectedError> {
        self.0.reserve_capacity(buffer.len());
        let fits = poll_fn(|cx| self.0.poll_capacity(cx)).await.ok_or(ClientDisconnectedError)??;
        let part = buffer.split_to(fits.min(buffer.len())).freeze();
        Ok(self.0.send_data(part, false)?)
    }

    /// Queues a small message without waiting for flow control capacity.
    pub(super) fn send_now(&mut self, message: Bytes) -> Result<(), ClientDisconnectedError> {
        Ok(self.0.send_data(message, false)?)
    }

    /// Resolves when the client resets the stream or disconnects.
    pub(in super::super) async fn closed(&mut self) {
        // Any reason for resetting the HTTP/2 stream counts as a disconnect.
        let _ = poll_fn(|cx| self.0.poll_reset(cx)).await;
    }

    /// Ends the response with the gRPC status trailers.
    pub(in super::super) fn end(mut self, outcome: Result<(), Status>) {
        let trailers = match outcome {
            Ok(()) => HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from_static("0"))]),
            Err(status) => trailers(&status),
        };
        // Ignore a failure to send the trailers: the client may have disconnected.
        let _ = self.0.send_trailers(trailers);
    }
}

const GRPC_STATUS: header::HeaderName = header::HeaderName::from_static("grpc-status");

fn response_head() -> Response<()> {
    let mut response = Response::new(());
    *response.status_mut() = StatusCode::OK;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

pub(super) fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    if status.add_header(&mut trailers).is_err() {
        // The status cannot be encoded as headers, so report the code `Internal` instead.
        trailers.insert(GRPC_STATUS, HeaderValue::from_static("13"));
    }
    trailers
}

/// Sends a trailers-only response with an error status.
pub(in super::super) fn send_error(respond: &mut H2Responder, status: &Status) {
    let mut response = response_head();
    response.headers_mut().extend(trailers(status));
    // Ignore a failure to send the error response: the client may have disconnected.
    let _ = respond.send_response(response, true);
}
