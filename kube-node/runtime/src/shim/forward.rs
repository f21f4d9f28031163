//! Port forwarding: a TCP connection to the pod's loopback, relayed over a shim connection.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};

use super::conn::BACKPRESSURE_BYTES;

#[derive(Debug)]
pub(super) struct PortForward {
    socket: TcpStream,
    pending: Vec<u8>,
    /// Whether the kubelet has sent EOF.
    client_eof: bool,
    /// Whether the pod has sent EOF.
    pub(super) pod_eof: bool,
}

impl PortForward {
    /// Connects to a loopback port in the pod's network namespace, trying IPv4 and then IPv6.
    pub(super) fn connect(port: u16) -> io::Result<Self> {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
            .or_else(|error| TcpStream::connect((Ipv6Addr::LOCALHOST, port)).map_err(|_| error))?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, pending: Vec::new(), client_eof: false, pod_eof: false })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    pub(super) fn wants_write(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.pending.len() >= BACKPRESSURE_BYTES
    }

    pub(super) fn push(&mut self, data: &[u8]) {
        self.pending.extend_from_slice(data);
        self.flush();
    }

    pub(super) fn shutdown_write(&mut self) {
        self.client_eof = true;
        self.flush();
    }

    pub(super) fn flush(&mut self) {
        while !self.pending.is_empty() {
            match self.socket.write(&self.pending) {
                Ok(n) if n > 0 => drop(self.pending.drain(..n)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                _ => {
                    self.pending.clear();
                    self.pod_eof = true;
                    return;
                }
            }
        }
        if self.client_eof {
            // Ignore the error: the peer may already have closed the connection.
            let _ignored = self.socket.shutdown(Shutdown::Write);
        }
    }

    /// Reads up to one buffer from the pod. Returns an empty buffer at EOF, and `None` if no data is available yet.
    pub(super) fn read(&mut self) -> Option<Vec<u8>> {
        let mut buffer = vec![0_u8; 32 << 10];
        match self.socket.read(&mut buffer) {
            Ok(n) => {
                buffer.truncate(n);
                Some(buffer)
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                None
            }
            Err(_) => Some(Vec::new()),
        }
    }
}
