//! A client connection to the shim, with framing and bounded buffers over a non-blocking socket.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

use super::descriptor;
use super::protocol::{self, Frame, FrameKind, HEADER_LEN};

/// The backpressure threshold: with this many bytes queued for a peer, the shim stops reading data for it.
pub(super) const BACKPRESSURE_BYTES: usize = 256 << 10;
/// The number of queued bytes above which a slow peer is disconnected, so that it cannot stall others.
const DISCONNECT_BYTES: usize = 8 << 20;

/// The purpose of a shim connection.
#[derive(Debug)]
pub(super) enum ShimConnectionKind {
    /// The connection carries requests and replies.
    Control,
    /// The connection receives container events.
    Subscriber,
    /// The connection carries the stdio streams of the given task.
    Streams(u64),
}

/// The lifecycle of a connection, which only moves forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    /// The connection ends once its output buffer is flushed.
    Draining,
    /// The peer is gone, too slow or has sent a malformed frame, so the queued output is discarded.
    Dead,
}

#[derive(Debug)]
pub(super) struct ShimConnection {
    socket: UnixStream,
    input: Vec<u8>,
    output: Vec<u8>,
    pub(super) role: ShimConnectionKind,
    state: State,
}

impl ShimConnection {
    pub(super) fn new(socket: UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self {
            socket,
            input: Vec::new(),
            output: Vec::new(),
            role: ShimConnectionKind::Control,
            state: State::Open,
        })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    pub(super) fn wants_write(&self) -> bool {
        !self.output.is_empty()
    }

    /// Returns whether the output buffer has reached the backpressure threshold.
    pub(super) fn is_full(&self) -> bool {
        self.output.len() >= BACKPRESSURE_BYTES
    }

    pub(super) fn is_finished(&self) -> bool {
        match self.state {
            State::Open => false,
            State::Draining => self.output.is_empty(),
            State::Dead => true,
        }
    }

    /// Ends the connection once the queued output has been sent.
    pub(super) fn close_after_flush(&mut self) {
        if self.state == State::Open {
            self.state = State::Draining;
        }
    }

    /// Ends the connection without waiting for the queued output.
    pub(super) fn disconnect(&mut self) {
        self.state = State::Dead;
    }

    pub(super) fn send_bytes(&mut self, bytes: &[u8]) {
        if self.state == State::Dead {
            return;
        }
        self.output.extend_from_slice(bytes);
        self.flush();
        if self.output.len() > DISCONNECT_BYTES {
            self.disconnect();
        }
    }

    /// Sends `bytes` with a file descriptor. That cannot be queued, so a peer that is not reading is disconnected.
    pub(super) fn send_with_descriptor(&mut self, bytes: &[u8], passed: BorrowedFd<'_>) {
        if !self.output.is_empty() {
            self.disconnect();
            return;
        }

        match descriptor::send(&self.socket, bytes, passed) {
            // The descriptor went with the first byte, so the rest can be queued as usual.
            Ok(sent) => self.send_bytes(bytes.get(sent..).unwrap_or_default()),
            Err(_) => self.disconnect(),
        }
    }

    pub(super) fn send(&mut self, frame: &Frame) {
        self.send_bytes(&frame.encode());
    }

    pub(super) fn flush(&mut self) {
        while !self.output.is_empty() {
            match self.socket.write(&self.output) {
                Ok(0) => {
                    self.disconnect();
                    return;
                }
                Ok(n) => drop(self.output.drain(..n)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => {
                    self.disconnect();
                    return;
                }
            }
        }

        // Free the buffer, so that an idle connection holds no memory.
        self.output = Vec::new();
    }

    /// Reads all available input, and returns `true` if the peer has closed the connection.
    pub(super) fn read_available(&mut self) -> bool {
        let mut buffer = [0_u8; 4 << 10];
        loop {
            if self.input.len() > protocol::MAX_FRAME_BYTES + HEADER_LEN {
                return false;
            }
            match self.socket.read(&mut buffer) {
                Ok(0) => return true,
                Ok(n) => self.input.extend_from_slice(buffer.get(..n).unwrap_or_default()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return true,
            }
        }
    }

    /// Returns the next complete frame. A malformed frame kills the connection.
    pub(super) fn next_frame(&mut self) -> Option<(FrameKind, Vec<u8>)> {
        let header: [u8; HEADER_LEN] = self.input.get(..HEADER_LEN)?.try_into().ok()?;
        let Some((kind, length)) = protocol::parse_header(header) else {
            self.disconnect();
            return None;
        };
        let payload = self.input.get(HEADER_LEN..HEADER_LEN + length)?.to_vec();
        self.input.drain(..HEADER_LEN + length);
        if self.input.is_empty() {
            self.input = Vec::new();
        }
        Some((kind, payload))
    }
}
