//! A process that the shim manages, either a container's init process or an exec, with its stdio streams.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};

use jiff::Timestamp;
use rustix::buffer::spare_capacity;
use rustix::io::{Errno, ioctl_fionbio};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use super::conn::BACKPRESSURE_BYTES;
use super::log::{CriLogWriter, LogStream};
use super::protocol::{Exit, StartContainer, StartExec, Streams};

/// The most output that one read takes from a process.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// A newly started process, with the shim's ends of its stdio streams.
#[derive(Debug)]
pub(super) struct LaunchedProcess {
    pub(super) pid: Pid,
    pub(super) stdin: Option<OwnedFd>,
    /// The stdout pipe, or the pty master if the process has a TTY.
    pub(super) stdout: Option<OwnedFd>,
    pub(super) stderr: Option<OwnedFd>,
}

/// The role of a process in its container.
#[derive(Debug)]
pub(super) enum ProcessRole {
    /// The container's init process, which outlives its clients.
    Init {
        cgroup: String,
        /// Whether stdin is closed when the first attached client is done with it.
        stdin_once: bool,
    },
    /// An exec process, which belongs to the client that started it.
    Exec,
}

/// A connection that is attached to a process's streams.
#[derive(Debug)]
pub(super) struct AttachedClient {
    pub(super) conn: u64,
    pub(super) streams: Streams,
}

/// A process whose exit has not been reported yet. Each stream is `None` if it is unconnected or closed.
#[derive(Debug)]
pub(super) struct ShimProcess {
    pub(super) container: String,
    pub(super) role: ProcessRole,
    pub(super) pid: Pid,
    pub(super) pidfd: OwnedFd,
    pub(super) tty: bool,
    pub(super) stdin: Option<File>,
    pub(super) stdout: Option<File>,
    pub(super) stderr: Option<File>,
    pub(super) log: Option<CriLogWriter>,
    pub(super) clients: Vec<AttachedClient>,
    /// The exit status, once the process has been reaped. Its output may still have to be drained.
    pub(super) exit: Option<Exit>,
    /// The input that the process has not accepted yet.
    stdin_buffer: Vec<u8>,
    /// Whether stdin is closed as soon as `stdin_buffer` is empty.
    stdin_ended: bool,
}

impl ShimProcess {
    /// Takes over a container's init process.
    pub(super) fn init(
        request: &StartContainer,
        launched: LaunchedProcess,
        log: Option<CriLogWriter>,
    ) -> io::Result<Self> {
        let role = ProcessRole::Init { cgroup: request.cgroup.clone(), stdin_once: request.stdin_once };
        let mut process = Self::new(&request.id, role, request.tty, launched)?;
        process.log = log;
        if !request.stdin && !request.tty {
            process.stdin = None;
        }
        Ok(process)
    }

    /// Takes over an exec process.
    pub(super) fn exec(request: &StartExec, launched: LaunchedProcess) -> io::Result<Self> {
        Self::new(&request.id, ProcessRole::Exec, request.tty, launched)
    }

    fn new(container: &str, role: ProcessRole, tty: bool, launched: LaunchedProcess) -> io::Result<Self> {
        Ok(Self {
            container: container.to_owned(),
            role,
            pid: launched.pid,
            pidfd: pidfd_open(launched.pid, PidfdFlags::empty())?,
            tty,
            stdin: launched.stdin.map(into_nonblocking).transpose()?,
            stdout: launched.stdout.map(into_nonblocking).transpose()?,
            stderr: launched.stderr.map(into_nonblocking).transpose()?,
            log: None,
            clients: Vec::new(),
            exit: None,
            stdin_buffer: Vec::new(),
            stdin_ended: false,
        })
    }

    pub(super) fn is_init(&self) -> bool {
        matches!(self.role, ProcessRole::Init { .. })
    }

    pub(super) fn is_init_of(&self, container: &str) -> bool {
        self.is_init() && self.container == container
    }

    /// Returns whether stdin stays open for later clients after one has ended its input.
    pub(super) fn keeps_stdin_open(&self) -> bool {
        matches!(self.role, ProcessRole::Init { stdin_once: false, .. })
    }

    pub(super) fn attach(&mut self, conn: u64, streams: Streams) {
        self.clients.push(AttachedClient { conn, streams });
    }

    pub(super) fn detach(&mut self, conn: u64) {
        self.clients.retain(|client| client.conn != conn);
    }

    /// Returns whether a connection may send frames to the process. A client that has only asked for output sends
    /// nothing, unless it has a terminal to resize.
    pub(super) fn accepts_input_from(&self, conn: u64) -> bool {
        self.clients.iter().any(|client| client.conn == conn && (client.streams.stdin || self.tty))
    }

    pub(super) fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(pidfd_send_signal(self.pidfd.as_fd(), signal)?)
    }

    pub(super) fn wants_stdin_write(&self) -> bool {
        !self.stdin_buffer.is_empty()
    }

    /// Returns whether the stdin buffer has reached the backpressure threshold.
    pub(super) fn is_full(&self) -> bool {
        self.stdin_buffer.len() >= BACKPRESSURE_BYTES
    }

    pub(super) fn push_stdin(&mut self, data: &[u8]) {
        if self.stdin.is_some() {
            self.stdin_buffer.extend_from_slice(data);
            self.flush_stdin();
        }
    }

    /// Closes stdin once the pending data is written. Does nothing for a TTY, which has no EOF, only a hangup.
    pub(super) fn close_stdin(&mut self) {
        if !self.tty {
            self.stdin_ended = true;
            self.flush_stdin();
        }
    }

    pub(super) fn flush_stdin(&mut self) {
        let Some(stdin) = &mut self.stdin else {
            self.stdin_buffer.clear();
            return;
        };
        while !self.stdin_buffer.is_empty() {
            match stdin.write(&self.stdin_buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The process takes no more input, so the rest is discarded.
                Ok(0) | Err(_) => {
                    self.stdin_buffer.clear();
                    self.stdin_ended = true;
                }
                Ok(written) => {
                    self.stdin_buffer.drain(..written);
                }
            }
        }
        if self.stdin_ended {
            self.stdin = None;
        }
    }

    /// Reads one buffer of output and writes it to the log. Returns `None` if no data is available.
    pub(super) fn read(&mut self, stream: LogStream) -> Option<Vec<u8>> {
        let source = match stream {
            LogStream::Stdout => &mut self.stdout,
            LogStream::Stderr => &mut self.stderr,
        };
        // The buffer is left uninitialized, so that a short line dirties only one page of it.
        let mut data = Vec::with_capacity(READ_BUFFER_BYTES);
        match rustix::io::read(source.as_ref()?, spare_capacity(&mut data)) {
            Ok(n) if n > 0 => {
                if let Some(log) = &mut self.log {
                    // Ignore log write errors: a full disk loses output, but must not stop the container.
                    let _lost = log.write(stream, &data, Timestamp::now());
                }
                Some(data)
            }
            Err(Errno::AGAIN | Errno::INTR) => None,
            // The output stream has ended: the read returned EOF, or `EIO` from a pty whose slave side was closed.
            _ => {
                *source = None;
                if let Some(log) = &mut self.log {
                    let _lost = log.finish(stream, Timestamp::now());
                }
                None
            }
        }
    }

    /// Returns whether both stdout and stderr have reached EOF.
    pub(super) fn is_drained(&self) -> bool {
        self.stdout.is_none() && self.stderr.is_none()
    }
}

fn into_nonblocking(fd: OwnedFd) -> io::Result<File> {
    ioctl_fionbio(&fd, true)?;
    Ok(File::from(fd))
}
