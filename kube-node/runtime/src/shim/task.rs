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

/// A newly started process, with the shim's ends of its stdio streams.
#[derive(Debug)]
pub(super) struct LaunchedProcess {
    pub(super) pid: Pid,
    pub(super) stdin: Option<OwnedFd>,
    /// The stdout pipe, or the pty master if the process has a TTY.
    pub(super) stdout: Option<OwnedFd>,
    pub(super) stderr: Option<OwnedFd>,
}

#[derive(Debug)]
pub(super) struct ShimProcess {
    pub(super) container: String,
    /// Whether this is the container's init process.
    pub(super) is_init: bool,
    pub(super) pid: Pid,
    pub(super) pidfd: OwnedFd,
    pub(super) tty: bool,
    pub(super) stdin_once: bool,
    pub(super) cgroup: String,
    pub(super) stdin: Option<File>,
    pub(super) stdout: Option<File>,
    pub(super) stderr: Option<File>,
    pub(super) log: Option<CriLogWriter>,
    /// The connections attached to the process's streams.
    pub(super) conns: Vec<(u64, Streams)>,
    pub(super) exit: Option<Exit>,
    stdin_buffer: Vec<u8>,
    stdin_ended: bool,
}

impl ShimProcess {
    /// Takes over a container's init process.
    pub(super) fn init(
        request: &StartContainer,
        launched: LaunchedProcess,
        log: Option<CriLogWriter>,
    ) -> io::Result<Self> {
        let mut process = Self::new(&request.id, request.tty, launched)?;
        process.is_init = true;
        process.log = log;
        process.stdin_once = request.stdin_once;
        process.cgroup.clone_from(&request.cgroup);
        if !request.stdin && !request.tty {
            process.stdin = None;
        }
        Ok(process)
    }

    /// Takes over an exec process.
    pub(super) fn exec(request: &StartExec, launched: LaunchedProcess) -> io::Result<Self> {
        Self::new(&request.id, request.tty, launched)
    }

    fn new(container: &str, tty: bool, launched: LaunchedProcess) -> io::Result<Self> {
        Ok(Self {
            container: container.to_owned(),
            is_init: false,
            pid: launched.pid,
            pidfd: pidfd_open(launched.pid, PidfdFlags::empty())?,
            tty,
            stdin_once: false,
            cgroup: String::new(),
            stdin: launched.stdin.map(into_nonblocking).transpose()?,
            stdout: launched.stdout.map(into_nonblocking).transpose()?,
            stderr: launched.stderr.map(into_nonblocking).transpose()?,
            log: None,
            conns: Vec::new(),
            exit: None,
            stdin_buffer: Vec::new(),
            stdin_ended: false,
        })
    }

    pub(super) fn is_init_of(&self, container: &str) -> bool {
        self.is_init && self.container == container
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
                Ok(n) if n > 0 => drop(self.stdin_buffer.drain(..n)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                _ => {
                    self.stdin_buffer.clear();
                    self.stdin_ended = true;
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
        let mut data = Vec::with_capacity(64 << 10);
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
