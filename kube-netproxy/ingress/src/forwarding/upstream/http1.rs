//! An HTTP/1.1 upstream connection that is driven by its caller instead of a dedicated task.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use futures::future::BoxFuture;
use http::Request;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::unconstrained;

use super::lenient_stream::LenientStream;
use super::limiter::SocketPermit;
use super::{UpstreamBody, UpstreamSendResult};
use crate::forwarding::connection_limiter::BufferSize;
use crate::protocol::headers::MAX_HEADERS;

/// An HTTP/1.1 connection that makes progress only while a caller polls it, and closes when dropped.
pub(super) struct Http1Connection {
    sender: SendRequest<UpstreamBody>,
    /// The connection future; `None` once it has completed.
    connection: Option<BoxFuture<'static, hyper::Result<()>>>,
}

/// Returns a context with a no-op waker, for polls that need no wakeup.
fn noop_context() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

impl Http1Connection {
    pub(super) async fn handshake(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        permit: SocketPermit,
    ) -> hyper::Result<Self> {
        let mut builder = Builder::new();
        if permit.buffers == BufferSize::Small {
            builder.max_buf_size(BufferSize::SMALL_BYTES as usize);
        }

        let stream = TokioIo::new(LenientStream::new(stream, permit));
        // HTTP/0.9 stays off, since it would publish the output of servers that do not speak HTTP.
        let (sender, connection) = builder
            .writev(false)
            .preserve_header_case(true)
            .max_headers(MAX_HEADERS)
            .ignore_invalid_headers_in_responses(true)
            // Without these two, such lines would be ignored as invalid, even if they frame the body.
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake(stream)
            .await?;

        // Opt out of tokio's cooperative budget: when it is exhausted, hyper sees its request queue as empty
        // and reports a busy connection as ready.
        Ok(Self { sender, connection: Some(Box::pin(unconstrained(connection.with_upgrades()))) })
    }

    fn drive(&mut self, context: &mut Context<'_>) {
        // Connection errors are reported through the request or the response body.
        self.connection.take_if(|connection| connection.as_mut().poll(context).is_ready());
    }

    /// Whether the previous request and response are complete, so that the connection can be reused.
    pub(super) fn is_idle(&self) -> bool {
        self.sender.is_ready()
    }

    /// Whether an idle connection is still open. This also unregisters the waker of its last user.
    pub(super) fn is_open(&mut self) -> bool {
        self.drive(&mut noop_context());
        self.is_idle()
    }

    /// Sends a request and waits for the response head.
    pub(super) async fn send(&mut self, request: Request<UpstreamBody>) -> UpstreamSendResult {
        let mut response = pin!(unconstrained(self.sender.try_send_request(request)));
        poll_fn(|context| {
            self.drive(context);
            // The response can only arrive during the `drive` call above, so this poll needs no waker.
            response.as_mut().poll(&mut noop_context()).map_err(Box::new)
        })
        .await
    }

    /// Drives the rest of the request and response bodies. Returns whether the connection is then reusable.
    pub(super) async fn finish(&mut self) -> bool {
        poll_fn(|context| {
            self.drive(context);
            let is_done = self.is_idle() || self.connection.is_none();
            if is_done { Poll::Ready(self.is_idle()) } else { Poll::Pending }
        })
        .await
    }
}
