//! An HTTP/2 upstream connection, which carries one request at a time, as in nginx.
//!
//! Concurrent streams would share both flow-control windows and the endpoint's stream limit. A few slow clients
//! could exhaust any of these and stall all others, and the proxy controls only one of the three.

use http::Request;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::limiter::SocketPermit;
use super::{UpstreamBody, UpstreamSendResult};
use crate::forwarding::connection_limiter::BufferSize;

/// Bounds the response data that is held for a client that does not read.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;

/// An HTTP/2 connection that closes when dropped, even if an upload is stalled.
pub(super) struct Http2Connection {
    sender: SendRequest<UpstreamBody>,
    _tasks: DropGuard,
    _permit: SocketPermit,
}

impl Http2Connection {
    pub(super) async fn handshake(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        permit: SocketPermit,
    ) -> hyper::Result<Self> {
        let executor = CancellableExecutor::default();
        let tasks = executor.0.clone().drop_guard();
        let mut builder = Builder::new(executor.clone());
        match permit.buffers {
            BufferSize::Large => builder.initial_stream_window_size(STREAM_WINDOW_BYTES),
            BufferSize::Small => builder
                .initial_stream_window_size(BufferSize::SMALL_BYTES)
                .max_send_buf_size(BufferSize::SMALL_BYTES as usize),
        };
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await?;

        executor.execute(connection);
        Ok(Self { sender, _tasks: tasks, _permit: permit })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }

    /// Sends a request and waits for the response head.
    pub(super) async fn send(&mut self, request: Request<UpstreamBody>) -> UpstreamSendResult {
        self.sender.try_send_request(request).await.map_err(Box::new)
    }
}

#[derive(Clone, Default)]
struct CancellableExecutor(CancellationToken);

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for CancellableExecutor {
    fn execute(&self, future: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(future));
    }
}
