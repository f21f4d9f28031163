//! Streaming types for exec, attach and port forwarding.

use std::{io::Cursor, time::Duration};

use futures::future::{self, BoxFuture};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    sync::mpsc,
};

use crate::{Error, Result};

/// A writer to a process's standard input.
pub type InputStream = Box<dyn AsyncWrite + Send + Unpin>;
/// A reader of a process's output.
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
    /// Set if the caller only captures the output, as a probe does, and drops the session after this time. A runtime
    /// may ignore it. It may also run the command to its end first, and then fails with `Deadline` after this time.
    pub timeout: Option<Duration>,
}

impl ExecRequest {
    /// Creates a request that captures the outputs of a command without input.
    pub fn captured(command: &[String], timeout: Duration) -> Self {
        Self {
            command: command.to_vec(),
            stdout: true,
            stderr: true,
            timeout: Some(timeout),
            ..Self::default()
        }
    }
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
    /// Standard input, if requested. Shutting it down closes it, if the runtime's protocol supports that.
    pub stdin: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    /// Standard output, if requested, which reaches EOF when the process closes it. With a TTY, it also carries
    /// standard error.
    pub stdout: Option<Box<dyn AsyncRead + Send + Unpin>>,
    /// Standard error, if requested and there is no TTY.
    pub stderr: Option<Box<dyn AsyncRead + Send + Unpin>>,
    /// The channel for terminal resizes, present with a TTY. The latest size wins.
    pub resize: Option<mpsc::Sender<TerminalSize>>,
    /// Resolves to the exit code (128 + signal number if killed). The output is complete once this future has
    /// resolved and the output streams have reached EOF.
    pub exit: BoxFuture<'static, Result<i32>>,
}

impl ExecSession {
    /// Waits for the process to exit, and returns the first `limit` bytes of each output.
    pub async fn output(self, limit: usize) -> Result<ExecOutput> {
        let stdout = read_truncated(self.stdout, limit);
        let stderr = read_truncated(self.stderr, limit);
        let (stdout, stderr, exit_code) = tokio::try_join!(stdout, stderr, self.exit)?;
        Ok(ExecOutput { stdout, stderr, exit_code })
    }
}

/// The session of a command that has already ended.
impl From<ExecOutput> for ExecSession {
    fn from(output: ExecOutput) -> Self {
        Self {
            stdin: None,
            stdout: Some(Box::new(Cursor::new(output.stdout))),
            stderr: Some(Box::new(Cursor::new(output.stderr))),
            resize: None,
            exit: Box::pin(future::ready(Ok(output.exit_code))),
        }
    }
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

/// The output and exit code of a command that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExecOutput {
    /// Standard output.
    pub stdout: Vec<u8>,
    /// Standard error.
    pub stderr: Vec<u8>,
    /// The exit code, or 128 + signal number if killed.
    pub exit_code: i32,
}

impl ExecOutput {
    /// The number of bytes that probes and lifecycle hooks keep of each output.
    pub const LIMIT: usize = 16 * 1024;
}

/// Reads up to `limit` bytes. The rest is drained, so that the process does not block on a full pipe.
async fn read_truncated(stream: Option<OutputStream>, limit: usize) -> Result<Vec<u8>> {
    let Some(mut stream) = stream else { return Ok(Vec::new()) };
    let mut kept = Vec::new();
    let read = async {
        (&mut stream).take(limit as u64).read_to_end(&mut kept).await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    read.await.map_err(Error::io("read the output of exec"))?;
    Ok(kept)
}
