//! Exec and attach sessions of the fake runtime.

use futures::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::script::Command;
use crate::seam::{ExecRequest, ExecSession, TerminalSize};

/// The number of bytes that a stream buffers before writes block.
const BUFFER_SIZE: usize = 16 * 1024;

/// The simulated process's ends of the streams of an exec or attach session.
pub(super) struct FakeProcess {
    /// The process's stdin, if the exec or attach session requested it.
    stdin: Option<DuplexStream>,
    stdout: DuplexStream,
    stderr: DuplexStream,
    sizes: mpsc::Receiver<TerminalSize>,
}

/// Opens a session whose process is simulated by `run`. Dropping the session aborts the process.
pub(super) fn open<F>(request: &ExecRequest, run: impl FnOnce(FakeProcess) -> F) -> ExecSession
where
    F: Future<Output = i32> + Send + 'static,
{
    let (client_stdin, stdin) = tokio::io::duplex(BUFFER_SIZE);
    let (stdout, client_stdout) = tokio::io::duplex(BUFFER_SIZE);
    let (stderr, client_stderr) = tokio::io::duplex(BUFFER_SIZE);
    let (resize, sizes) = mpsc::channel(1);
    let process = run(FakeProcess { stdin: request.stdin.then_some(stdin), stdout, stderr, sizes });
    let exit = AbortOnDropHandle::new(tokio::spawn(process));
    ExecSession {
        stdin: request.stdin.then(|| Box::new(client_stdin) as _),
        stdout: request.stdout.then(|| Box::new(client_stdout) as _),
        stderr: (request.stderr && !request.tty).then(|| Box::new(client_stderr) as _),
        resize: request.tty.then_some(resize),
        // Report SIGKILL if the task was aborted or panicked.
        exit: exit.map(|joined| Ok(joined.unwrap_or(137))).boxed(),
    }
}

impl FakeProcess {
    /// Runs a scripted command and returns its exit code.
    pub(super) async fn run(mut self, command: Command) -> i32 {
        // Output is discarded if the caller has dropped the stream.
        let _ignored = self.stdout.write_all(&command.output.stdout).await;
        let _ignored = self.stderr.write_all(&command.output.stderr).await;
        tokio::time::sleep(command.takes).await;
        self.echo().await;
        command.output.exit_code
    }

    /// Echoes stdin to stdout until EOF, and prints each terminal resize in the format of `stty size`.
    pub(super) async fn echo(&mut self) {
        let Some(mut stdin) = self.stdin.take() else { return };
        let mut buffer = [0; 4096];
        loop {
            let output = tokio::select! {
                read = stdin.read(&mut buffer) => match read {
                    Ok(n @ 1..) => buffer.get(..n).unwrap_or_default().to_vec(),
                    _ => return,
                },
                Some(size) = self.sizes.recv() => format!("{} {}\n", size.height, size.width).into_bytes(),
            };
            let _ignored = self.stdout.write_all(&output).await;
        }
    }
}
