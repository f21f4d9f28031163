//! Exec and attach sessions of the fake runtime.

use futures::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::runtime::SIGKILL_EXIT_CODE;
use super::script::{Command, SIMULATION_NOTICE};
use super::terminal::Terminal;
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
    terminal: Option<Terminal>,
    /// Whether terminal resizes are printed. They would only confuse a person at the terminal.
    prints_sizes: bool,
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
    let stdin = request.stdin.then_some(stdin);
    let terminal = request.tty.then(Terminal::default);
    let process = run(FakeProcess { stdin, stdout, stderr, sizes, terminal, prints_sizes: false });
    let exit = AbortOnDropHandle::new(tokio::spawn(process));
    ExecSession {
        stdin: request.stdin.then(|| Box::new(client_stdin) as _),
        stdout: request.stdout.then(|| Box::new(client_stdout) as _),
        stderr: (request.stderr && !request.tty).then(|| Box::new(client_stderr) as _),
        resize: request.tty.then_some(resize),
        // Report SIGKILL if the task was aborted or panicked.
        exit: exit.map(|joined| Ok(joined.unwrap_or(SIGKILL_EXIT_CODE))).boxed(),
    }
}

impl FakeProcess {
    /// Runs a command and returns its exit code. A command without a script says that it is simulated.
    pub(super) async fn run(mut self, command: Option<Command>) -> i32 {
        // Output is discarded if the caller has dropped the stream.
        let Some(command) = command else {
            let _ignored = self.stderr.write_all(format!("{SIMULATION_NOTICE}\n").as_bytes()).await;
            self.explain_terminal().await;
            self.echo().await;
            return 0;
        };
        let _ignored = self.stdout.write_all(&command.output.stdout).await;
        let _ignored = self.stderr.write_all(&command.output.stderr).await;
        tokio::time::sleep(command.takes).await;
        self.prints_sizes = true;
        self.echo().await;
        command.output.exit_code
    }

    /// Tells the user of a terminal that the container is simulated, and how to leave.
    pub(super) async fn explain_terminal(&mut self) {
        if self.terminal.is_some() {
            let text = format!("{SIMULATION_NOTICE} Press Ctrl-D to leave.\r\n");
            let _ignored = self.stdout.write_all(text.as_bytes()).await;
        }
    }

    pub(super) fn is_terminal_closed(&self) -> bool {
        self.terminal.as_ref().is_some_and(|terminal| terminal.is_closed)
    }

    /// Echoes stdin to stdout until EOF or until the terminal is closed. A scripted command also prints each
    /// terminal resize in the format of `stty size`.
    pub(super) async fn echo(&mut self) {
        let Some(mut stdin) = self.stdin.take() else { return };
        let mut buffer = [0; 4096];
        while !self.is_terminal_closed() {
            let output = tokio::select! {
                read = stdin.read(&mut buffer) => {
                    let Ok(length @ 1..) = read else { return };
                    let input = buffer.get(..length).unwrap_or_default();
                    match &mut self.terminal {
                        Some(terminal) => terminal.echo(input),
                        None => input.to_vec(),
                    }
                }
                Some(size) = self.sizes.recv() => {
                    if !self.prints_sizes {
                        continue;
                    }
                    format!("{} {}\n", size.height, size.width).into_bytes()
                }
            };
            let _ignored = self.stdout.write_all(&output).await;
        }
    }
}
