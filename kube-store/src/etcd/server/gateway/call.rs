//! Transcodes one gateway call from JSON to the gRPC services and back.

use std::future::ready;
use std::pin::Pin;

use bytes::{Buf, Bytes, BytesMut};
use futures::{FutureExt, Stream, StreamExt, stream};
use http_body_util::BodyExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, header};
use tonic::codegen::{Service, http};
use tonic::service::Routes;
use tonic::{Code, Status};

use super::super::etcd_server::EtcdServer;
use super::super::http_endpoints::HttpResponse;
use super::super::metrics::{MessageCounters, code_of};
use super::super::router::admit;
use super::super::rpc::{GRPC_PREFIX_LEN, deadline_exceeded, grpc_timeout, wait_for_deadline};
use super::requests::JsonRequestDecoder;
use super::responses;
use super::schema::{Method, Streams};
use super::to_json::write;
use crate::net::client_identity::ClientIdentity;

/// A response message as JSON text, or the status that ended the call.
pub(super) type JsonResponseResult = Result<String, Status>;

/// The prefix of HTTP headers that are forwarded as gRPC metadata.
const METADATA_PREFIX: &str = "grpc-metadata-";

pub(super) struct GatewayCall {
    server: EtcdServer,
    services: Routes,
    method: &'static Method,
    headers: HeaderMap,
    body: Body,
}

impl GatewayCall {
    pub(super) fn new(
        server: EtcdServer,
        services: Routes,
        method: &'static Method,
        request: Request<Body>,
    ) -> Self {
        let (parts, body) = request.into_parts();
        Self { server, services, method, headers: parts.headers, body }
    }

    pub(super) async fn respond(self) -> HttpResponse {
        let metrics = self.server.metrics.clone();
        let flow = metrics.calls.message_counters(self.method.path);
        let max_message_bytes = self.server.config.max_message_bytes();
        let requests = JsonRequestDecoder::new(self.body, self.method, max_message_bytes, flow.clone());
        let body = match self.method.streams {
            Streams::None | Streams::Down => requests.into_unary_body().await,
            Streams::Both => requests.into_streaming_body().await,
        };
        let request = match body {
            Ok(body) => grpc_request(self.method, &self.headers, body),
            Err(status) => return responses::error_response(&status),
        };

        let server = self.server;
        let services = self.services;
        let method = self.method;
        let (sender, receiver) = mpsc::channel(1);
        let limit = grpc_timeout(&self.headers);
        let call = async move {
            let running = metrics.calls.begin(method.path);
            let outcome = tokio::select! {
                outcome = forward(&server, services, method, request, &sender, flow.as_deref()) => outcome,
                () = wait_for_deadline(limit) => Err(deadline_exceeded()),
            };
            running.end(code_of(&outcome));
            if let Err(status) = outcome {
                // Ignore a failed send of the error status: the client may have disconnected.
                let _ = sender.send(Err(status)).await;
            }
        };
        // The response stream drives the call, so dropping the stream cancels the call.
        let call_driver = call.into_stream().filter_map(|()| ready(None));
        let responses = stream::select(call_driver, ReceiverStream::new(receiver));
        respond(method.streams, Box::pin(responses)).await
    }
}

async fn respond(
    streams: Streams,
    mut responses: Pin<Box<dyn Stream<Item = JsonResponseResult> + Send>>,
) -> HttpResponse {
    let first = responses.next().await;
    if streams != Streams::None {
        return responses::streaming_response(first, responses);
    }

    // Drain the stream so that the call runs to completion.
    while responses.next().await.is_some() {}

    match first {
        Some(Ok(text)) => responses::unary_response(text),
        Some(Err(status)) => responses::error_response(&status),
        None => responses::error_response(&Status::internal("missing response message")),
    }
}

/// Builds the gRPC request, with the headers that etcd's gateway forwards and the server uses.
fn grpc_request(method: &Method, headers: &HeaderMap, body: Body) -> Request<Body> {
    let mut request = Request::new(body);
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = Uri::from_static(method.path);

    for (name, value) in headers {
        if name == header::AUTHORIZATION {
            request.headers_mut().append(header::AUTHORIZATION, value.clone());
        } else if let Some(metadata_name) = name.as_str().strip_prefix(METADATA_PREFIX)
            && let Ok(metadata_name) = metadata_name.parse::<HeaderName>()
        {
            request.headers_mut().append(metadata_name, value.clone());
        }
    }

    let grpc = HeaderValue::from_static("application/grpc");
    request.headers_mut().insert(header::CONTENT_TYPE, grpc);
    // As in etcd, a client certificate does not authenticate gateway requests.
    request.extensions_mut().insert(ClientIdentity::default());
    request
}

/// Invokes the gRPC service and forwards each response message as JSON.
async fn forward(
    server: &EtcdServer,
    mut services: Routes,
    method: &Method,
    request: Request<Body>,
    responses: &mpsc::Sender<JsonResponseResult>,
    flow: Option<&MessageCounters>,
) -> Result<(), Status> {
    admit(server, &request)?;
    let Ok(response) = services.call(request).await;
    // A call that fails before its first message has its status in the headers.
    check_grpc_status(response.headers())?;

    let mut body = response.into_body();
    let mut buffer = BytesMut::new();
    loop {
        while let Some(message) = take_message(&mut buffer) {
            let mut text = String::new();
            write(method.response, message, &mut text)
                .map_err(|error| Status::internal(error.to_string()))?;
            if let Some(flow) = flow {
                flow.sent.add(1);
            }
            // Ignore a failed send of the response: if the client has disconnected, the whole call is about
            // to be dropped.
            let _ = responses.send(Ok(text)).await;
        }

        let Some(frame) = body.frame().await else { return Ok(()) };
        match frame?.into_data() {
            Ok(data) => buffer.extend_from_slice(&data),
            Err(frame) => return check_grpc_status(&frame.into_trailers().unwrap_or_default()),
        }
    }
}

/// Returns the gRPC status in the headers or trailers as a result.
fn check_grpc_status(fields: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(fields) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}

/// Splits the next complete gRPC message off the buffer.
fn take_message(buffer: &mut BytesMut) -> Option<Bytes> {
    let mut length = buffer.get(1..GRPC_PREFIX_LEN)?;
    let end = GRPC_PREFIX_LEN.checked_add(length.get_u32() as usize).filter(|end| *end <= buffer.len())?;
    Some(buffer.split_to(end).freeze().slice(GRPC_PREFIX_LEN..))
}
