//! A connection in HTTP/1.1 that has no task of its own.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use futures::future::BoxFuture;
use http::Request;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::unconstrained;

use super::{Outcome, Sent};

/// A connection that moves only while somebody waits for it, and ends when it is dropped.
pub(super) struct Link {
    sender: SendRequest<Sent>,
    /// None once it has ended.
    connection: Option<BoxFuture<'static, hyper::Result<()>>>,
}

/// For polls after which nobody has to be woken.
fn nobody() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

impl Link {
    pub(super) async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> hyper::Result<Self> {
        let (sender, connection) = Builder::new().writev(false).handshake(TokioIo::new(stream)).await?;
        // Where a task has used up its turn hyper would take its queue for empty, and call the connection free while it is not.
        Ok(Self { sender, connection: Some(Box::pin(unconstrained(connection.with_upgrades()))) })
    }

    fn drive(&mut self, context: &mut Context<'_>) {
        // What went wrong is told to the request or to the reader of the answer.
        self.connection.take_if(|connection| connection.as_mut().poll(context).is_ready());
    }

    /// Whether request and answer have passed in full, and another one may.
    pub(super) fn is_free(&self) -> bool {
        self.sender.is_ready()
    }

    /// Whether the endpoint has left a free connection open. Its last user is not woken for it any more.
    pub(super) fn is_open(&mut self) -> bool {
        self.drive(&mut nobody());
        self.is_free()
    }

    /// Waits for the head of the answer.
    pub(super) async fn ask(&mut self, request: Request<Sent>) -> Outcome {
        let mut answer = pin!(unconstrained(self.sender.try_send_request(request)));
        poll_fn(|context| {
            self.drive(context);
            // It can only have come in the line above.
            answer.as_mut().poll(&mut nobody()).map_err(Box::new)
        })
        .await
    }

    /// Lets the rest of both bodies pass; whether the connection is free then.
    pub(super) async fn finish(&mut self) -> bool {
        poll_fn(|context| {
            self.drive(context);
            let is_done = self.is_free() || self.connection.is_none();
            if is_done { Poll::Ready(self.is_free()) } else { Poll::Pending }
        })
        .await
    }
}
