//! Forwards HTTP/2 requests that have no fast path to the tonic services.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::SendStream;
use tonic::body::Body;
use tonic::codegen::{Body as HttpBody, Service, http};
use tonic::{Code, Status};

use super::super::gateway;
use super::super::metrics::MessageCounters;
use super::super::router::RequestRouter;
use super::connection::{H2Request, H2Responder};
use super::deadline::{deadline_exceeded, grpc_timeout, wait_for_deadline};
use super::messages::GrpcFramingScanner;
use super::output::{ClientDisconnectedError, send_error, trailers};

/// Serves one request through the router and sends its response.
pub(super) async fn call(mut router: RequestRouter, request: H2Request, mut respond: H2Responder) {
    let metrics = router.metrics().clone();
    let path = request.uri().path().to_owned();
    let in_flight = metrics.calls.begin(&path);
    let flow = metrics.calls.message_counters(&path);

    // JSON gateway requests have no gRPC framing, and the gateway enforces their deadline itself.
    let mut framing = None;
    let mut timeout = None;
    if !gateway::is_gateway_path(&path) {
        framing = Some(GrpcFramingScanner::new(router.max_message_bytes()));
        timeout = grpc_timeout(request.headers());
    }
    let mut expired = pin!(wait_for_deadline(timeout));

    let handled = async {
        let request = request.map(|body| {
            Body::new(SizeLimitedRequestBody { body, framing, flow: flow.clone(), rejected: false })
        });
        let Ok(response) = router.call(request).await;
        let (parts, body) = response.into_parts();
        (http::Response::from_parts(parts, ()), body)
    };
    let (head, body) = tokio::select! {
        handled = handled => handled,
        // A reset of the HTTP/2 stream cancels the call, whatever its reason.
        _ = poll_fn(|cx| respond.poll_reset(cx)) => return,
        () = &mut expired => {
            in_flight.end(Code::DeadlineExceeded);
            return send_error(&mut respond, &deadline_exceeded());
        }
    };

    // Sending fails if the client has disconnected.
    if let Ok(code) = send(&mut respond, head, body, flow.as_deref(), expired).await {
        in_flight.end(code);
    }
}

/// Sends a response until it ends or the deadline expires. Returns the call's gRPC status code.
async fn send(
    respond: &mut H2Responder,
    head: http::Response<()>,
    body: Body,
    flow: Option<&MessageCounters>,
    mut expired: Pin<&mut impl Future<Output = ()>>,
) -> Result<Code, ClientDisconnectedError> {
    let mut body = pin!(body);
    let code = grpc_code(head.headers());
    let mut stream = respond.send_response(head, body.is_end_stream())?;
    let mut framing = GrpcFramingScanner::new(usize::MAX);
    if body.is_end_stream() {
        return Ok(code);
    }
    loop {
        let frame = tokio::select! {
            frame = poll_fn(|cx| body.as_mut().poll_frame(cx)) => frame,
            _ = poll_fn(|cx| stream.poll_reset(cx)) => return Err(ClientDisconnectedError),
            () = &mut expired => {
                stream.send_trailers(trailers(&deadline_exceeded()))?;
                return Ok(Code::DeadlineExceeded);
            }
        };
        let Some(frame) = frame else {
            stream.send_data(Bytes::new(), true)?;
            return Ok(code);
        };
        // A body error aborts the response.
        let frame = frame.map_err(|_: Status| ClientDisconnectedError)?;
        match frame.into_data() {
            Ok(data) => {
                if let (Some(flow), Ok(messages)) = (flow, framing.count_messages(&data)) {
                    flow.sent.add(messages);
                }
                send_data(&mut stream, data).await?;
            }
            Err(other) => {
                if let Ok(trailers) = other.into_trailers() {
                    let code = grpc_code(&trailers);
                    stream.send_trailers(trailers)?;
                    return Ok(code);
                }
            }
        }
    }
}

/// Returns the gRPC status code in headers or trailers, or `Ok` if there is none.
fn grpc_code(fields: &http::HeaderMap) -> Code {
    fields.get("grpc-status").map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()))
}

async fn send_data(stream: &mut SendStream<Bytes>, mut data: Bytes) -> Result<(), ClientDisconnectedError> {
    while !data.is_empty() {
        stream.reserve_capacity(data.len());
        let fits = poll_fn(|cx| stream.poll_capacity(cx)).await.ok_or(ClientDisconnectedError)??;
        stream.send_data(data.split_to(fits.min(data.len())), false)?;
    }
    Ok(())
}

/// A request body that handles flow control and enforces the message size limit.
struct SizeLimitedRequestBody {
    body: h2::RecvStream,
    framing: Option<GrpcFramingScanner>,
    flow: Option<Arc<MessageCounters>>,
    /// Whether a message exceeded the size limit, which ends the body.
    rejected: bool,
}

impl SizeLimitedRequestBody {
    fn accept_data(&mut self, data: Bytes) -> Result<http_body::Frame<Bytes>, Status> {
        let released = self.body.flow_control().release_capacity(data.len());
        released.map_err(|error| Status::cancelled(error.to_string()))?;

        if let Some(framing) = &mut self.framing {
            let messages = match framing.count_messages(&data) {
                Ok(messages) => messages,
                Err(status) => {
                    self.rejected = true;
                    return Err(status);
                }
            };
            if let Some(flow) = &self.flow {
                flow.received.add(messages);
            }
        }
        Ok(http_body::Frame::data(data))
    }
}

impl HttpBody for SizeLimitedRequestBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Self::Error>>> {
        if self.rejected {
            return Poll::Ready(None);
        }
        let frame = match ready!(self.body.poll_data(cx)) {
            Some(Ok(data)) => self.accept_data(data).map_err(Into::into),
            Some(Err(error)) => Err(error.into()),
            None => match ready!(self.body.poll_trailers(cx)) {
                Ok(Some(trailers)) => Ok(http_body::Frame::trailers(trailers)),
                Ok(None) => return Poll::Ready(None),
                Err(error) => Err(error.into()),
            },
        };
        Poll::Ready(Some(frame))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
