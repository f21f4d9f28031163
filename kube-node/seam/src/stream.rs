//! Streaming types for exec, attach and port forwarding.

use futures::future::BoxFuture;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc,
};

use crate::Result;

/// A writer to a process's standard input. Shutting it down closes standard input, if the runtime's protocol
/// supports that.
pub type InputStream = Box<dyn AsyncWrite + Send + Unpin>;
/// A reader of a process's output, which reaches EOF when the process closes its end.
pub type OutputStream = Box<dyn AsyncRead + Send + Unpin>;

/// A bidirectional byte stream for port forwarding; shutting it down closes only the write direction. Some
/// runtimes detect a port without a listener only after the stream is opened, in which case reads fail.
pub trait DuplexStream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> DuplexStream for T {}

impl std::fmt::Debug for dyn DuplexStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DuplexStream")
    }
}

/// The command and streams of an exec or attach request. For `attach`, the command is empty.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExecRequest {
    /// The executable and its arguments, run without a shell.
    pub command: Vec<String>,
    /// Whether to allocate a TTY, in which case there is no separate standard error.
    pub tty: bool,
    /// Whether to stream standard input.
    pub stdin: bool,
    /// Whether to stream standard output.
    pub stdout: bool,
    /// Whether to stream standard error.
    pub stderr: bool,
}

/// Size of a terminal in character cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TerminalSize {
    /// The number of columns.
    pub width: u16,
    /// The number of rows.
    pub height: u16,
}

/// A running exec or attach session. Dropping the session detaches: an exec process is killed, while an
/// attached container keeps running.
pub struct ExecSession {
    /// Standard input, if requested.
    pub stdin: Option<InputStream>,
    /// Standard output, if requested. With a TTY, it also carries standard error.
    pub stdout: Option<OutputStream>,
    /// Standard error, if requested and there is no TTY.
    pub stderr: Option<OutputStream>,
    /// The channel for terminal resizes, present with a TTY. The latest size wins.
    pub resize: Option<mpsc::Sender<TerminalSize>>,
    /// Resolves to the exit code (128 + signal number if killed). The output is complete once this future has
    /// resolved and the output streams have reached EOF.
    pub exit: BoxFuture<'static, Result<i32>>,
}

impl std::fmt::Debug for ExecSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExecSession")
            .field("stdin", &self.stdin.is_some())
            .field("stdout", &self.stdout.is_some())
            .field("stderr", &self.stderr.is_some())
            .field("tty", &self.resize.is_some())
            .finish_non_exhaustive()
    }
}

/// The output and exit code of a synchronous exec.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExecOutput {
    /// Standard output, at most 16 KiB (the rest is dropped).
    pub stdout: Vec<u8>,
    /// Standard error, at most 16 KiB.
    pub stderr: Vec<u8>,
    /// The exit code, or 128 + signal number if killed.
    pub exit_code: i32,
}

impl ExecOutput {
    /// The maximum number of bytes kept from each output stream.
    pub const LIMIT: usize = 16 * 1024;
}
