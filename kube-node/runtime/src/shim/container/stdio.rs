//! Sets up the stdio streams of a new container process.

use std::fs;
use std::io::{self, PipeReader, PipeWriter, pipe};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use kube_node_host::oci::Process;
use rustix::fs::{Uid, fchown};
use rustix::process::{ioctl_tiocsctty, setsid};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout, stdin};

use super::channel::{StartupChannel, StartupMessage};
use super::masks::is_null_device;
use super::spawn::SpawnedProcess;
use super::terminal::PtyPair;
use super::{ErrorContext, Result, SetupError};
use crate::shim::protocol::Streams;
use crate::shim::task::LaunchedProcess;
use crate::shim::users::UserNamespace;

/// The shim's ends of the stdio pipes. Empty for a TTY, because the child creates the pty.
#[derive(Debug, Default)]
pub(super) struct ShimStdio {
    stdin: Option<PipeWriter>,
    stdout: Option<PipeReader>,
    stderr: Option<PipeReader>,
}

/// The child process's ends of the stdio streams.
#[derive(Debug)]
pub(super) enum ChildStdio {
    Pipes { stdin: OwnedFd, stdout: OwnedFd, stderr: OwnedFd },
    Terminal,
}

/// Opens pipes for the requested streams, or nothing yet for a TTY.
pub(super) fn open(terminal: bool, streams: Streams) -> Result<(ShimStdio, ChildStdio)> {
    if terminal {
        return Ok((ShimStdio::default(), ChildStdio::Terminal));
    }
    pipes(streams).during(|| "open pipes".into())
}

fn pipes(streams: Streams) -> io::Result<(ShimStdio, ChildStdio)> {
    let (stdin, child_stdin) = input_pipe(streams.stdin)?;
    let (stdout, child_stdout) = output_pipe(streams.stdout)?;
    let (stderr, child_stderr) = output_pipe(streams.stderr)?;

    let shim_stdio = ShimStdio { stdin, stdout, stderr };
    let child_stdio = ChildStdio::Pipes { stdin: child_stdin, stdout: child_stdout, stderr: child_stderr };
    Ok((shim_stdio, child_stdio))
}

/// Returns the shim's and the child's end of stdin. Without a connection, the child gets `/dev/null`.
fn input_pipe(is_connected: bool) -> io::Result<(Option<PipeWriter>, OwnedFd)> {
    if !is_connected {
        return Ok((None, open_null()?));
    }
    let (reader, writer) = pipe()?;
    Ok((Some(writer), reader.into()))
}

/// Returns the shim's and the child's end of an output stream. Without a connection, the child gets `/dev/null`.
fn output_pipe(is_connected: bool) -> io::Result<(Option<PipeReader>, OwnedFd)> {
    if !is_connected {
        return Ok((None, open_null()?));
    }
    let (reader, writer) = pipe()?;
    Ok((Some(reader), writer.into()))
}

fn open_null() -> io::Result<OwnedFd> {
    fs::File::options().read(true).write(true).open("/dev/null").map(OwnedFd::from)
}

impl ShimStdio {
    /// Combines a spawned process with the shim's ends of its streams.
    pub(super) fn into_launched(self, spawned: SpawnedProcess) -> Result<LaunchedProcess> {
        let SpawnedProcess { pid, terminal } = spawned;
        let Some(master) = terminal else {
            let Self { stdin, stdout, stderr } = self;
            return Ok(LaunchedProcess {
                pid,
                stdin: stdin.map(OwnedFd::from),
                stdout: stdout.map(OwnedFd::from),
                stderr: stderr.map(OwnedFd::from),
            });
        };
        let stdin = master.try_clone().during(|| "terminal".into())?;
        Ok(LaunchedProcess { pid, stdin: Some(stdin), stdout: Some(master), stderr: None })
    }
}

impl ChildStdio {
    /// Installs the pipes or `terminal` as this process's stdio, owned by the container's user. A pty's
    /// master is sent to the shim.
    pub(super) fn install(
        self,
        channel: &StartupChannel,
        process: &Process,
        users: Option<&UserNamespace>,
        terminal: Option<PtyPair>,
    ) -> Result<()> {
        // This process is still in the host's user namespace, so it needs the host's ID of the user.
        let uid = match users {
            Some(users) => users.ids.map_to_host(process.user.uid).ok_or(SetupError::UserNotMapped)?,
            None => process.user.uid,
        };

        let context = || "set standard streams".to_owned();
        match (self, terminal) {
            (Self::Pipes { stdin, stdout, stderr }, _) => {
                dup_to_stdio(stdin.as_fd(), stdout.as_fd(), stderr.as_fd(), uid).during(context)
            }
            (Self::Terminal, Some(PtyPair { master, slave })) => {
                dup_to_stdio(slave.as_fd(), slave.as_fd(), slave.as_fd(), uid).during(context)?;
                channel.send(&StartupMessage::Terminal(master)).during(context)
            }
            (Self::Terminal, None) => Err(SetupError::NoTerminal),
        }
    }
}

fn dup_to_stdio(
    stdin: BorrowedFd<'_>,
    stdout: BorrowedFd<'_>,
    stderr: BorrowedFd<'_>,
    uid: u32,
) -> io::Result<()> {
    for stream in [stdin, stdout, stderr] {
        // Chown the streams, because processes reopen `/dev/stdout` and the like as their own user. Skip
        // `/dev/null`, which belongs to the host.
        if !is_null_device(stream)? {
            fchown(stream, Some(Uid::from_raw(uid)), None)?;
        }
    }
    dup2_stdin(stdin)?;
    dup2_stdout(stdout)?;
    Ok(dup2_stderr(stderr)?)
}

/// Starts a new session, with stdin as the controlling terminal if the process has a TTY.
pub(super) fn begin_session(process: &Process) -> Result<()> {
    setsid().during(|| "create a session".into())?;
    if process.terminal {
        ioctl_tiocsctty(stdin()).during(|| "set the controlling terminal".into())?;
    }
    Ok(())
}
