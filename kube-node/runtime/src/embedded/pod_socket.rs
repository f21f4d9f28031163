//! A port-forward connection whose socket a shim has passed to the kubelet.

use std::io::{self, IoSlice};
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::shim::ShimStream;

/// A TCP connection to a pod's loopback. It ends with the shim, even if its peer is a process of the host's network.
pub(super) struct PodSocket {
    socket: TcpStream,
    shim: ShimStream,
}

impl PodSocket {
    pub(super) fn new(socket: OwnedFd, shim: ShimStream) -> io::Result<Self> {
        let socket = std::net::TcpStream::from(socket);
        socket.set_nonblocking(true)?;
        socket.set_nodelay(true)?;
        Ok(Self { socket: TcpStream::from_std(socket)?, shim })
    }

    /// Makes no system call while the shim runs, because it sends nothing.
    fn has_shim_exited(&self) -> bool {
        !self.shim.socket().try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }
}

impl AsyncRead for PodSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // A reset reads as the end, because kubectl would close all its connections on an error.
        while Pin::new(&mut self.socket).poll_read(cx, buffer).is_pending() {
            if ready!(self.shim.socket().poll_read_ready(cx)).is_err() || self.has_shim_exited() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PodSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.has_shim_exited() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
