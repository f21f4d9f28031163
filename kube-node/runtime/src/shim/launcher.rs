//! Starts shims, by executing a binary or through the [fork server](super::fork_server).

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use kube_node_host::daemon::close_inherited_files;
use kube_node_host::private::{create_private_file, replace_unsynced};
use kube_node_seam::{Error, Result};
use parking_lot::Mutex;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::unix::pipe;
use tokio::process::Command;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::client::{REQUEST_TIMEOUT, ShimClient, timeout_message};
use super::entry::{FAILED_PREFIX, PROGRAM_NAME, READY_LINE};
use super::fork_server::{FORK_SERVER_NAME, ForkRequest};
use super::protocol::ShimConfig;
use super::seal::ReadOnlyBinary;

/// The path of the running executable.
pub(crate) const CURRENT_EXE: &str = "/proc/self/exe";

/// Spawns a shim and waits until it is ready. `program` is the binary to execute, normally `/proc/self/exe`;
/// `args` precede the config file's path.
///
/// # Errors
/// Returns [`Error::Failed`] with the shim's message if it could not set up the pod, and [`Error::Io`] if it
/// could not be spawned.
pub async fn start(program: &Path, args: &[String], config: &ShimConfig) -> Result<ShimClient> {
    let launcher = ShimLauncher::new(program, args);
    start_with(config, |request| launcher.execute(request)).await
}

/// Starts the shims of one runtime.
#[derive(Debug)]
pub(crate) struct ShimLauncher {
    program: PathBuf,
    args: Vec<String>,
    fork_server: Mutex<Option<ForkServerHandle>>,
}

#[derive(Debug)]
struct ForkServerHandle {
    socket: OwnedFd,
    kill: CancellationToken,
}

/// The standard streams of a process to spawn.
struct ProcessStdio {
    stdin: Stdio,
    stdout: Stdio,
    stderr: Stdio,
}

/// The reason why a launched shim did not become ready.
#[derive(Debug, thiserror::Error)]
enum StartupError {
    /// The shim printed this reason for its failure.
    #[error("{reason}")]
    Reported { reason: String },
    /// The shim's stdout ended without a status.
    #[error("exited early")]
    ExitedEarly,
    #[error("{}", timeout_message())]
    TimedOut,
}

impl ShimLauncher {
    pub(crate) fn new(program: &Path, args: &[String]) -> Self {
        Self { program: program.to_owned(), args: args.to_vec(), fork_server: Mutex::default() }
    }

    /// Starts a shim and waits until it is ready. Another program than the running one is executed for each
    /// shim, because it may have been built without the fork server.
    pub(crate) async fn start(&self, config: &ShimConfig) -> Result<ShimClient> {
        let is_own = self.program == Path::new(CURRENT_EXE);
        start_with(config, |request| if is_own { self.fork(request) } else { self.execute(request) }).await
    }

    fn execute(&self, request: ForkRequest<'_>) -> io::Result<CancellationToken> {
        let stdio = ProcessStdio {
            stdin: Stdio::null(),
            stdout: request.stdout.try_clone_to_owned()?.into(),
            stderr: request.stderr.try_clone_to_owned()?.into(),
        };
        self.spawn(PROGRAM_NAME, request.config.as_os_str(), stdio)
    }

    /// Sends the request to the fork server, which is started if needed. Cancelling the token kills that server.
    fn fork(&self, request: ForkRequest<'_>) -> io::Result<CancellationToken> {
        let mut current = self.fork_server.lock();
        if let Some(server) = current.as_ref() {
            let sent = request.send(server.socket.as_fd());
            if sent.is_ok() {
                return Ok(server.kill.clone());
            }
        }

        // There is no server, or it takes no more requests. The new one finds this request waiting in its socket.
        let (socket, server_end) =
            socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        request.send(socket.as_fd())?;
        // Each shim writes the path of its config file over this argument.
        let padding = " ".repeat(request.config.as_os_str().len());
        let stdio = ProcessStdio { stdin: server_end.into(), stdout: Stdio::null(), stderr: Stdio::null() };
        let kill = self.spawn(FORK_SERVER_NAME, padding.as_ref(), stdio)?;
        *current = Some(ForkServerHandle { socket, kill: kill.clone() });
        Ok(kill)
    }

    /// Executes the program as `name`, and reaps it in the background. Cancelling the token kills it.
    fn spawn(&self, name: &str, last_arg: &OsStr, stdio: ProcessStdio) -> io::Result<CancellationToken> {
        let sealed = ReadOnlyBinary::new(&self.program)?;
        let ProcessStdio { stdin, stdout, stderr } = stdio;
        let mut command = Command::new(sealed.path());
        command.arg0(name).args(&self.args).arg(last_arg).env_clear();
        close_inherited_files(command.as_std_mut());
        let mut child = command.stdin(stdin).stdout(stdout).stderr(stderr).spawn()?;

        let kill = CancellationToken::new();
        let killed = kill.clone();
        tokio::spawn(async move {
            let exit = killed.run_until_cancelled(child.wait()).await;
            if exit.is_none() {
                // Ignore the error: the process may have just exited.
                let _ = child.kill().await;
            }
        });
        Ok(kill)
    }
}

/// Writes a shim's files, calls `launch`, and waits for the shim's startup status. If none arrives in time, the
/// token that `launch` returned is cancelled.
async fn start_with(
    config: &ShimConfig,
    launch: impl FnOnce(ForkRequest<'_>) -> io::Result<CancellationToken>,
) -> Result<ShimClient> {
    let context = format!("start the supervisor in {}", config.dir.display());
    let (stdout, kill) = write_files_and_launch(config, launch).map_err(Error::io(context))?;

    let error = match timeout(REQUEST_TIMEOUT, wait_until_ready(stdout)).await {
        Ok(Ok(())) => return Ok(ShimClient::new(&config.dir)),
        Ok(Err(error)) => error,
        Err(_elapsed) => {
            kill.cancel();
            StartupError::TimedOut
        }
    };
    Err(Error::Failed(format!("pod supervisor: {error}")))
}

/// Returns the launched shim's stdout, and the token that `launch` returned.
fn write_files_and_launch(
    config: &ShimConfig,
    launch: impl FnOnce(ForkRequest<'_>) -> io::Result<CancellationToken>,
) -> io::Result<(pipe::Receiver, CancellationToken)> {
    let config_file = config.dir.join("shim.json");
    replace_unsynced(&config_file, &serde_json::to_vec(config)?)?;
    let log = create_private_file(&config.dir.join("shim.log"))?;

    // This process's copy of `writer` is closed on return, so that the pipe ends if the shim dies.
    let (reader, writer) = io::pipe()?;
    let stdout = pipe::Receiver::from_owned_fd(reader.into())?;
    let kill = launch(ForkRequest { config: &config_file, stdout: writer.as_fd(), stderr: log.as_fd() })?;
    Ok((stdout, kill))
}

/// Reads a shim's stdout up to its startup status.
async fn wait_until_ready(stdout: pipe::Receiver) -> Result<(), StartupError> {
    let mut lines = BufReader::new(stdout).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        if line == READY_LINE {
            return Ok(());
        }
        if let Some(reason) = line.strip_prefix(FAILED_PREFIX) {
            return Err(StartupError::Reported { reason: reason.to_owned() });
        }
    }
    Err(StartupError::ExitedEarly)
}
