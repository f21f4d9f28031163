//! Calls of gRPC to one member.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{BufMut, Bytes};
use futures::future::BoxFuture;
use h2::{RecvStream, SendStream};
use http_body::Frame;
use http_body_util::BodyExt;
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::header::{CONTENT_TYPE, TE};
use tonic::codegen::http::{HeaderName, HeaderValue, Method, Request, Response, Uri};

use super::line::{Call, Line, Waiting, broken};

/// What stands before a message: that it is not compressed, and its length.
const PREFIX: usize = 5;
/// How a call has ended: among the trailers, or in the head if there is no answer.
static STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Where calls go.
#[derive(Debug, Clone)]
pub(in crate::etcd) enum Channel {
    /// A connection that somebody else takes care of.
    Given(tonic::transport::Channel),
    Own(Arc<Line>),
}

impl Channel {
    /// A call of one message with one as its answer, without what generated clients do for every other case.
    pub(in crate::etcd) async fn ask<A: Message + Default>(
        self,
        path: &'static str,
        message: Bytes,
    ) -> Result<A, Status> {
        let (head, mut body) = self.send(head(path), message).await?.into_parts();
        let (mut data, mut last) = (Vec::new(), head.headers);
        while !last.contains_key(&STATUS)
            && let Some(frame) = body.frame().await
        {
            match frame?.into_data() {
                Ok(piece) => data.push(piece),
                Err(frame) => last = frame.into_trailers().unwrap_or_default(),
            }
        }
        if last.get(&STATUS).is_some_and(|code| code == "0") {
            return read(data);
        }
        let other =
            || Status::unavailable(format!("unexpected non-gRPC response with HTTP status {}", head.status));
        Err(Status::from_header_map(&last).unwrap_or_else(other))
    }

    async fn send(self, head: Request<()>, message: Bytes) -> Result<Response<Body>, Status> {
        match self {
            Self::Own(line) => {
                let _place = line.crowd.join();
                let mut call = line.begin(head).await?;
                call.body.send_data(message, true).map_err(broken)?;
                answer(call.answer, call.waiting).await
            }
            mut given => {
                std::future::poll_fn(|cx| given.poll_ready(cx)).await?;
                given.call(head.map(|()| Body::new(http_body_util::Full::new(message)))).await
            }
        }
    }
}

/// A message as it is sent.
pub(in crate::etcd) fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut out = Vec::with_capacity(PREFIX + length);
    out.put_u8(0);
    out.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    // A Vec has room for everything.
    let _ = message.encode(&mut out);
    out.into()
}

fn head(path: &'static str) -> Request<()> {
    let mut head = Request::new(());
    (*head.method_mut(), *head.uri_mut()) = (Method::POST, Uri::from_static(path));
    head.headers_mut().insert(CONTENT_TYPE, const { HeaderValue::from_static("application/grpc") });
    head.headers_mut().insert(TE, const { HeaderValue::from_static("trailers") });
    head
}

fn read<A: Message + Default>(mut pieces: Vec<Bytes>) -> Result<A, Status> {
    let mut whole = if pieces.len() == 1 { pieces.swap_remove(0) } else { pieces.concat().into() };
    match whole.split_first_chunk::<PREFIX>() {
        Some(([0, length @ ..], message))
            if u32::try_from(message.len()) == Ok(u32::from_be_bytes(*length)) =>
        {
            A::decode(whole.split_off(PREFIX)).map_err(|error| Status::internal(error.to_string()))
        }
        _ => Err(Status::internal("response is not exactly one complete gRPC message")),
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        match self {
            Self::Given(channel) => channel.poll_ready(cx).map_err(|error| Status::from_error(error.into())),
            Self::Own(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self {
            Self::Given(channel) => {
                let answer = channel.call(request);
                Box::pin(async move { answer.await.map_err(|error| Status::from_error(error.into())) })
            }
            Self::Own(line) => Box::pin(stream(Arc::clone(line), request)),
        }
    }
}

async fn stream(line: Arc<Line>, request: Request<Body>) -> Result<Response<Body>, Status> {
    let (head, messages) = request.into_parts();
    let Call { answer: head, body, waiting } = line.begin(Request::from_parts(head, ())).await?;
    tokio::spawn(pass_on(messages, body));
    answer(head, waiting).await
}

/// Sends messages as they come, until they end or nobody reads the answer. They are a few bytes each, so that none waits for room.
async fn pass_on(mut messages: Body, mut stream: SendStream<Bytes>) -> Result<(), h2::Error> {
    loop {
        let frame = tokio::select! {
            frame = messages.frame() => frame,
            _ = std::future::poll_fn(|cx| stream.poll_reset(cx)) => return Ok(()),
        };
        match frame.and_then(|frame| frame.ok()?.into_data().ok()) {
            Some(data) => stream.send_data(data, false)?,
            None => return stream.send_data(Bytes::new(), true),
        }
    }
}

async fn answer(head: h2::client::ResponseFuture, waiting: Waiting) -> Result<Response<Body>, Status> {
    Ok(head.await.map_err(broken)?.map(|stream| Body::new(Answer { stream, _waiting: waiting })))
}

/// The body of an answer. What is read of it makes room for more.
struct Answer {
    stream: RecvStream,
    _waiting: Waiting,
}

impl http_body::Body for Answer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = match ready!(self.stream.poll_data(cx)) {
            Some(Ok(data)) => {
                // There is no room to make in a stream that has ended.
                let _ = self.stream.flow_control().release_capacity(data.len());
                Some(Ok(Frame::data(data)))
            }
            Some(Err(error)) => Some(Err(error)),
            None => ready!(self.stream.poll_trailers(cx)).transpose().map(|last| last.map(Frame::trailers)),
        };
        Poll::Ready(frame.map(|frame| frame.map_err(broken)))
    }
}
