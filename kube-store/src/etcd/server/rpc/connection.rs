//! Serves one HTTP/2 connection and all of its calls in a single task.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use h2::server::SendResponse;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tonic::codegen::http;

use super::super::etcd_server::EtcdServer;
use super::super::gateway;
use super::super::router::{RequestRouter, admit};
use super::super::watch;
use super::batched::{BufferedConnection, FlushHandle, batched};
use super::output::send_error;
use super::unary::UnaryCall;
use super::{bridge, unary};

/// The HTTP/2 receive windows per stream and per connection. A request of the maximum size fits in one window.
const STREAM_WINDOW: u32 = 2 << 20;
const CONNECTION_WINDOW: u32 = 8 << 20;
/// The maximum number of concurrent streams per connection.
const MAX_CONCURRENT_STREAMS: u32 = 1 << 16;
/// The maximum number of running handlers, including those of reset streams. Beyond it the connection is
/// closed, to stop a client from opening and resetting streams without limit.
const MAX_RUNNING_HANDLERS: usize = 2 * MAX_CONCURRENT_STREAMS as usize;
/// The maximum size of a request's header list, in bytes.
const MAX_HEADER_LIST_SIZE: u32 = 16 << 10;
/// The maximum number of unsent response bytes buffered per stream.
const MAX_SEND_BUFFER_SIZE: usize = 256 << 10;

/// An incoming HTTP/2 request.
pub(in super::super) type H2Request = http::Request<h2::RecvStream>;
/// The handle for sending the response to an HTTP/2 request.
pub(in super::super) type H2Responder = SendResponse<Bytes>;

type H2Connection<I> = h2::server::Connection<BufferedConnection<I>, Bytes>;

/// Serves one HTTP/2 connection until the client closes it. On `shutdown`, lets in-flight calls finish first.
pub(in super::super) async fn serve<I>(
    io: I,
    server: EtcdServer,
    router: RequestRouter,
    shutdown: CancellationToken,
) where
    I: AsyncRead + AsyncWrite + Unpin,
{
    let (io, flusher) = batched(io);
    let handshake = h2::server::Builder::new()
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(MAX_CONCURRENT_STREAMS)
        .max_header_list_size(MAX_HEADER_LIST_SIZE)
        .max_send_buffer_size(MAX_SEND_BUFFER_SIZE)
        .handshake(io);
    // Do not let a stalled handshake delay shutdown.
    let Some(Ok(mut http)) = shutdown.run_until_cancelled(handshake).await else { return };
    let mut calls = FuturesUnordered::new();
    let mut stop = pin!(shutdown.cancelled());
    let mut stopping = false;
    poll_fn(|cx| {
        if !stopping && stop.as_mut().poll(cx).is_ready() {
            stopping = true;
            http.graceful_shutdown();
        }
        let polled = poll_connection(&mut http, &mut calls, &server, &router, &flusher, cx);
        if polled.is_pending() && calls.is_empty() {
            flusher.shrink_buffer();
        }
        polled
    })
    .await;
}

/// Accepts new streams, polls their handlers until none makes progress, and flushes the output.
fn poll_connection<'a, I>(
    http: &mut H2Connection<I>,
    calls: &mut FuturesUnordered<BoxFuture<'a, ()>>,
    server: &'a EtcdServer,
    router: &'a RequestRouter,
    flusher: &FlushHandle<I>,
    cx: &mut Context<'_>,
) -> Poll<()>
where
    I: AsyncRead + AsyncWrite + Unpin,
{
    loop {
        while let Poll::Ready(accepted) = http.poll_accept(cx) {
            match accepted {
                Some(Ok(_)) if calls.len() >= MAX_RUNNING_HANDLERS => {
                    tracing::debug!("too many cancelled requests in flight, closing connection");
                    return Poll::Ready(());
                }
                Some(Ok((request, respond))) => calls.push(dispatch(server, router, request, respond)),
                Some(Err(error)) => {
                    tracing::debug!(%error, "HTTP/2 connection failed");
                    return Poll::Ready(());
                }
                None => return Poll::Ready(()),
            }
        }

        // A finished call has queued its response, which h2 writes when the connection is polled again. So the
        // flush waits for a round in which no call has finished.
        let mut ended = false;
        while let Poll::Ready(Some(())) = calls.poll_next_unpin(cx) {
            ended = true;
        }
        if !ended {
            return match flusher.poll_flush(cx) {
                Poll::Ready(Err(error)) => {
                    tracing::debug!(%error, "failed to flush HTTP/2 connection");
                    Poll::Ready(())
                }
                // Keep the connection open: either all output was flushed, or the socket wakes this task when
                // it is writable again.
                Poll::Ready(Ok(())) | Poll::Pending => Poll::Pending,
            };
        }
    }
}

fn dispatch<'a>(
    server: &'a EtcdServer,
    router: &'a RequestRouter,
    request: H2Request,
    mut respond: H2Responder,
) -> BoxFuture<'a, ()> {
    let method = request.uri().path();
    if request.method() != http::Method::POST || gateway::is_gateway_path(method) {
        return Box::pin(bridge::call(router.clone(), request, respond));
    }
    if let Err(status) = admit(server, &request) {
        return Box::pin(async move { send_error(&mut respond, &status) });
    }
    match method {
        "/etcdserverpb.KV/Txn" => {
            let mut unary_call = UnaryCall::new(server, request);
            Box::pin(async move { unary::txn(server, &mut unary_call, &mut respond).await })
        }
        "/etcdserverpb.KV/Range" => {
            let mut unary_call = UnaryCall::new(server, request);
            Box::pin(async move { unary::range(server, &mut unary_call, &mut respond).await })
        }
        "/etcdserverpb.KV/Put" => {
            let mut unary_call = UnaryCall::new(server, request);
            Box::pin(async move { unary::put(server, &mut unary_call, &mut respond).await })
        }
        "/etcdserverpb.Watch/Watch" => Box::pin(watch::call(server, request, respond)),
        // Methods without a fast path go through the tonic services, and must not block this connection's task.
        _ => Box::pin(bridge::call(router.clone(), request, respond)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the size of the future that a handler returns.
    fn future_size<F: Future>(
        _: impl Fn(&'static EtcdServer, UnaryCall<'static>, H2Responder) -> F,
    ) -> usize {
        size_of::<F>()
    }

    /// The C library's allocator serves up to 1032 bytes from its thread cache, and is much slower beyond that.
    #[test]
    fn unary_handler_futures_fit_allocator_thread_cache() {
        let txn = future_size(|server, mut unary_call, mut respond| async move {
            unary::txn(server, &mut unary_call, &mut respond).await;
        });
        let put = future_size(|server, mut unary_call, mut respond| async move {
            unary::put(server, &mut unary_call, &mut respond).await;
        });
        assert!(txn <= 1000 && put <= 1000, "{txn} {put}");
    }
}
