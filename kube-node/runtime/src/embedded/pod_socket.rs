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

    /// Returns whether the connection to the shim has closed. The shim sends nothing on it, so this makes no
    /// system call while the shim runs.
    fn has_shim_exited(&self) -> bool {
        match self.shim.socket().try_read(&mut [0]) {
            Ok(_) => true,
            Err(error) => error.kind() != io::ErrorKind::WouldBlock,
        }
    }
}

impl AsyncRead for PodSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            // A reset reads as the end, because kubectl would close all its connections on an error.
            let read = Pin::new(&mut self.socket).poll_read(cx, buffer);
            if read.is_ready() {
                return Poll::Ready(Ok(()));
            }

            // Wake up for the shim's exit too, which also reads as the end.
            let shim_readiness = ready!(self.shim.socket().poll_read_ready(cx));
            if shim_readiness.is_err() || self.has_shim_exited() {
                return Poll::Ready(Ok(()));
            }
        }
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
