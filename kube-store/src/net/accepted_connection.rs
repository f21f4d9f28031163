//! A client's connection, with its identity and traffic counters.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use kube_shared_transport::AuthorityRewriter;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use super::client_identity::ClientIdentity;
use crate::metric_types::Counter;
use crate::net::byte_stream::AsyncByteStream;

/// An accepted client connection, with or without TLS.
#[derive(Debug)]
pub(crate) struct AcceptedConnection {
    inner: AuthorityRewriter<Box<dyn AsyncByteStream>>,
    client_identity: ClientIdentity,
    traffic: Arc<TrafficCounters>,
}

impl AcceptedConnection {
    pub(crate) fn new(
        stream: Box<dyn AsyncByteStream>,
        client_identity: ClientIdentity,
        traffic: Arc<TrafficCounters>,
    ) -> Self {
        Self { inner: AuthorityRewriter::new(stream), client_identity, traffic }
    }

    /// Waits for the client's first bytes and returns whether they are the HTTP/2 preface.
    pub(crate) async fn speaks_http2(&mut self) -> io::Result<bool> {
        self.inner.speaks_http2().await
    }

    /// Returns the identity from the client's certificate.
    pub(crate) fn client_identity(&self) -> &ClientIdentity {
        &self.client_identity
    }

    fn count_sent(&self, written: &Poll<io::Result<usize>>) {
        if let Poll::Ready(Ok(bytes)) = written {
            self.traffic.sent.add(*bytes as u64);
        }
    }
}

impl Connected for AcceptedConnection {
    type ConnectInfo = ClientIdentity;

    fn connect_info(&self) -> ClientIdentity {
        self.client_identity.clone()
    }
}

impl AsyncRead for AcceptedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.inner).poll_read(cx, buffer);
        self.traffic.received.add((buffer.filled().len() - before) as u64);
        read
    }
}

impl AsyncWrite for AcceptedConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(self.inner.get_mut()).poll_write(cx, bytes);
        self.count_sent(&written);
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(self.inner.get_mut()).poll_write_vectored(cx, bufs);
        self.count_sent(&written);
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.get_ref().is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.inner.get_mut()).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.inner.get_mut()).poll_shutdown(cx)
    }
}

/// Counters of the bytes sent and received.
#[derive(Debug, Default)]
pub(crate) struct TrafficCounters {
    pub(crate) received: Counter,
    pub(crate) sent: Counter,
}
