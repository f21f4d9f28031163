//! The fast path for the unary Txn, Put and Range methods.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use tonic::codegen::http::HeaderMap;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Response, Status};

use super::super::etcd_server::EtcdServer;
use super::super::metrics::{InFlightCall, code_of};
use super::connection::{H2Request, H2Responder};
use super::deadline::{grpc_timeout, with_timeout};
use super::messages::{GRPC_PREFIX_LEN, MessageDecoder};
use super::output::{ClientDisconnectedError, ResponseSender, send_error};
use super::range_encoder::RangeResponseEncoder;
use crate::etcd::r#gen::etcdserverpb as pb;
use pb::kv_server::Kv;

/// The state of an incoming unary call. It is extracted from the request before the handler's future is
/// created, because a small future uses less memory and is much faster to allocate.
pub(super) struct UnaryCall<'a> {
    headers: HeaderMap,
    messages: MessageDecoder,
    timeout: Option<Duration>,
    in_flight: Option<InFlightCall<'a>>,
}

impl<'a> UnaryCall<'a> {
    pub(super) fn new(server: &'a EtcdServer, request: H2Request) -> Self {
        let in_flight = Some(server.metrics.calls.begin(request.uri().path()));
        let (parts, body) = request.into_parts();
        let timeout = grpc_timeout(&parts.headers);
        Self {
            headers: parts.headers,
            messages: MessageDecoder::new(body, server.config.max_message_bytes()),
            timeout,
            in_flight,
        }
    }

    /// Reads the request message and attaches the caller's metadata.
    async fn read_request<M: Message + Default>(&mut self) -> Result<tonic::Request<M>, Status> {
        let message = self.messages.read_unary().await?;
        let metadata = MetadataMap::from_headers(std::mem::take(&mut self.headers));
        Ok(tonic::Request::from_parts(metadata, Extensions::new(), message))
    }

    fn end<T>(&mut self, result: &Result<T, Status>) {
        if let Some(running) = self.in_flight.take() {
            running.end(code_of(result));
        }
    }
}

pub(super) async fn txn(server: &EtcdServer, call: &mut UnaryCall<'_>, respond: &mut H2Responder) {
    let result = match call.read_request().await {
        Ok(request) => with_timeout(call.timeout, server.txn(request)).await,
        Err(status) => Err(status),
    };
    call.end(&result);
    send_response(respond, result.map(Response::into_inner));
}

pub(super) async fn put(server: &EtcdServer, call: &mut UnaryCall<'_>, respond: &mut H2Responder) {
    let result = match call.read_request().await {
        Ok(request) => with_timeout(call.timeout, server.put(request)).await,
        Err(status) => Err(status),
    };
    call.end(&result);
    send_response(respond, result.map(Response::into_inner));
}

pub(super) async fn range(server: &EtcdServer, call: &mut UnaryCall<'_>, respond: &mut H2Responder) {
    let result = match call.read_request().await {
        Ok(request) => with_timeout(call.timeout, server.range(request)).await,
        Err(status) => Err(status),
    };
    call.end(&result);
    match result {
        Ok(response) => {
            // Sending fails if the client has disconnected.
            let _ = send_range(respond, RangeResponseEncoder::new(response.into_inner())).await;
        }
        Err(status) => send_error(respond, &status),
    }
}

fn send_response<M: Message>(respond: &mut H2Responder, result: Result<M, Status>) {
    match result {
        Ok(message) => {
            // Ignore a failure to send the response: the client may have disconnected.
            let _ = send_message(respond, &message);
        }
        Err(status) => send_error(respond, &status),
    }
}

fn send_message(respond: &mut H2Responder, message: &impl Message) -> Result<(), ClientDisconnectedError> {
    let mut output = ResponseSender::begin(respond)?;
    output.send_now(encode_grpc_message(message))?;
    output.end(Ok(()));
    Ok(())
}

/// Encodes a message with its gRPC prefix.
fn encode_grpc_message(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = BytesMut::with_capacity(GRPC_PREFIX_LEN + length);
    put_prefix(&mut bytes, length);
    // Encoding needs no capacity check, because the buffer was allocated for the whole message.
    message.encode_raw(&mut bytes);
    bytes.freeze()
}

pub(super) fn put_prefix(bytes: &mut BytesMut, length: usize) {
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
}

/// Sends a Range response in chunks, respecting flow control.
async fn send_range(
    respond: &mut H2Responder,
    mut encoder: RangeResponseEncoder,
) -> Result<(), ClientDisconnectedError> {
    let mut output = ResponseSender::begin(respond)?;
    let mut buffer = BytesMut::new();
    if encoder.is_single_chunk() {
        encoder.encode_chunk(&mut buffer);
        output.send_now(buffer.freeze())?;
    } else {
        while encoder.encode_chunk(&mut buffer) {
            while !buffer.is_empty() {
                output.send(&mut buffer).await?;
            }
        }
    }
    output.end(Ok(()));
    Ok(())
}
