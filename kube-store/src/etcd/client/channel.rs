//! A gRPC channel to one etcd member.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{BufMut, Bytes};
use futures::future::BoxFuture;
use h2::{RecvStream, SendStream};
use http_body::Frame;
use http_body_util::BodyExt;
use kube_shared_telemetry::trace::Span;
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::header::{CONTENT_TYPE, TE};
use tonic::codegen::http::{HeaderName, HeaderValue, Method, Request, Response, Uri};

use super::connection::{InFlightToken, OpenStream, ReconnectingConnection, h2_error_to_status};

/// The length of a gRPC message prefix: the compression flag and the message length.
const GRPC_PREFIX_LEN: usize = 5;
/// The compression flag of a message that is not compressed.
const UNCOMPRESSED: u8 = 0;
/// The gRPC status header. It is in the trailers, or in the headers of a response without a message.
static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// The transport for gRPC requests to one member.
#[derive(Debug, Clone)]
pub(in crate::etcd) enum MemberChannel {
    /// A tonic channel that the caller provides and manages.
    External(tonic::transport::Channel),
    Managed(Arc<ReconnectingConnection>),
}

impl MemberChannel {
    /// Sends a unary gRPC request, without the overhead of the generated clients.
    pub(in crate::etcd) async fn unary<A: Message + Default>(
        self,
        path: &'static str,
        message: Bytes,
    ) -> Result<A, Status> {
        let mut head = request_head(path);
        let (service, method) = path[1..].split_once('/').unwrap_or_default();
        let span = Span::grpc_client(service, method);
        span.inject(head.headers_mut());
        let result = self.exchange(head, message).await;
        match &result {
            Ok(_) => span.record_grpc_status(tonic::Code::Ok.into(), ""),
            Err(status) => span.record_grpc_status(status.code().into(), status.message()),
        }
        decode_grpc_message(result?)
    }

    /// Sends one message and returns the chunks of the response.
    async fn exchange(self, head: Request<()>, message: Bytes) -> Result<Vec<Bytes>, Status> {
        let (head, mut body) = self.send(head, message).await?.into_parts();
        let mut data = Vec::new();

        // A response without a message has its status in the headers, so they stand in for the trailers.
        let mut trailers = head.headers;
        while !trailers.contains_key(&GRPC_STATUS)
            && let Some(frame) = body.frame().await
        {
            match frame?.into_data() {
                Ok(chunk) => data.push(chunk),
                Err(frame) => trailers = frame.into_trailers().unwrap_or_default(),
            }
        }

        if trailers.get(&GRPC_STATUS).is_some_and(|code| code == "0") {
            return Ok(data);
        }
        Err(Status::from_header_map(&trailers).unwrap_or_else(|| {
            Status::unavailable(format!("unexpected non-gRPC response with HTTP status {}", head.status))
        }))
    }

    async fn send(self, head: Request<()>, message: Bytes) -> Result<Response<Body>, Status> {
        match self {
            Self::Managed(connection) => {
                let _permit = connection.coalescer.track_request();
                let mut call = connection.open_stream(head).await?;
                call.body.send_data(message, true).map_err(h2_error_to_status)?;
                await_response(call.response, call.in_flight).await
            }
            mut external => {
                std::future::poll_fn(|cx| external.poll_ready(cx)).await?;
                external.call(head.map(|()| Body::new(http_body_util::Full::new(message)))).await
            }
        }
    }
}

/// Encodes a message with its gRPC prefix.
pub(in crate::etcd) fn encode_grpc_message(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut out = Vec::with_capacity(GRPC_PREFIX_LEN + length);
    out.put_u8(UNCOMPRESSED);
    out.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    // Encoding into a `Vec` cannot fail.
    let _ = message.encode(&mut out);
    out.into()
}

fn request_head(path: &'static str) -> Request<()> {
    let mut head = Request::new(());
    *head.method_mut() = Method::POST;
    *head.uri_mut() = Uri::from_static(path);
    head.headers_mut().insert(CONTENT_TYPE, const { HeaderValue::from_static("application/grpc") });
    head.headers_mut().insert(TE, const { HeaderValue::from_static("trailers") });
    head
}

fn decode_grpc_message<A: Message + Default>(mut chunks: Vec<Bytes>) -> Result<A, Status> {
    let mut whole = if chunks.len() == 1 { chunks.swap_remove(0) } else { chunks.concat().into() };
    match whole.split_first_chunk::<GRPC_PREFIX_LEN>() {
        Some(([UNCOMPRESSED, length @ ..], message))
            if u32::try_from(message.len()) == Ok(u32::from_be_bytes(*length)) =>
        {
            A::decode(whole.split_off(GRPC_PREFIX_LEN)).map_err(|error| Status::internal(error.to_string()))
        }
        _ => Err(Status::internal("response is not exactly one complete gRPC message")),
    }
}

impl Service<Request<Body>> for MemberChannel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        match self {
            Self::External(channel) => {
                channel.poll_ready(cx).map_err(|error| Status::from_error(error.into()))
            }
            Self::Managed(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self {
            Self::External(channel) => {
                let response = channel.call(request);
                Box::pin(async move { response.await.map_err(|error| Status::from_error(error.into())) })
            }
            Self::Managed(connection) => Box::pin(streaming_call(Arc::clone(connection), request)),
        }
    }
}

async fn streaming_call(
    connection: Arc<ReconnectingConnection>,
    request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let (head, messages) = request.into_parts();
    let OpenStream { response: head, body, in_flight } =
        connection.open_stream(Request::from_parts(head, ())).await?;
    tokio::spawn(forward_request_body(messages, body));
    await_response(head, in_flight).await
}

/// Forwards request messages until they end or the stream is reset. The messages are only a few bytes each,
/// so this does not wait for flow control capacity.
async fn forward_request_body(mut messages: Body, mut stream: SendStream<Bytes>) -> Result<(), h2::Error> {
    loop {
        let frame = tokio::select! {
            frame = messages.frame() => frame,
            _ = std::future::poll_fn(|cx| stream.poll_reset(cx)) => return Ok(()),
        };
        match frame {
            Some(Ok(frame)) => {
                // Any other frame holds trailers, which end a body, and which gRPC does not send with a request.
                let Ok(data) = frame.into_data() else { break };
                stream.send_data(data, false)?;
            }
            Some(Err(status)) => {
                tracing::debug!(%status, "failed to produce a request for etcd, ending the request stream");
                break;
            }
            None => break,
        }
    }
    stream.send_data(Bytes::new(), true)
}

async fn await_response(
    head: h2::client::ResponseFuture,
    in_flight: InFlightToken,
) -> Result<Response<Body>, Status> {
    Ok(head
        .await
        .map_err(h2_error_to_status)?
        .map(|stream| Body::new(GrpcResponseBody { stream, _in_flight: in_flight })))
}

/// A gRPC response body that releases HTTP/2 flow control capacity as it is read.
struct GrpcResponseBody {
    stream: RecvStream,
    _in_flight: InFlightToken,
}

impl http_body::Body for GrpcResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = match ready!(self.stream.poll_data(cx)) {
            Some(Ok(data)) => {
                // Releasing capacity fails harmlessly if the stream has ended.
                let _ = self.stream.flow_control().release_capacity(data.len());
                Some(Ok(Frame::data(data)))
            }
            Some(Err(error)) => Some(Err(error)),
            None => ready!(self.stream.poll_trailers(cx)).transpose().map(|last| last.map(Frame::trailers)),
        };
        Poll::Ready(frame.map(|frame| frame.map_err(h2_error_to_status)))
    }
}
