//! Creates a container process with a double fork.

use std::convert::Infallible;
use std::os::fd::OwnedFd;

use rustix::process::{
    DumpableBehavior, Pid, Signal, WaitOptions, kill_process, set_dumpable_behavior, waitpid,
};

use super::channel::{StartupChannel, StartupMessage};
use super::{ErrorContext, Result, SetupError};
use crate::shim::sys;

/// A process that has successfully called `exec`.
#[derive(Debug)]
pub(super) struct SpawnedProcess {
    pub(super) pid: Pid,
    /// The master side of the process's pty, if it has one.
    pub(super) terminal: Option<OwnedFd>,
}

/// Spawns a process and waits for its `exec`. `outside` runs in the intermediate process and may select the
/// PID namespace for its children; `inside` runs in that process's child and calls `exec`. `on_created` runs in
/// the shim if that child sends [`StartupMessage::Created`].
pub(super) fn spawn<T>(
    outside: impl FnOnce(&StartupChannel) -> Result<T>,
    inside: impl FnOnce(&StartupChannel, T) -> Result<Infallible>,
    on_created: impl Fn(Pid) -> Result<()>,
) -> Result<SpawnedProcess> {
    let (shim_end, child_end) = StartupChannel::pair().during(|| "create a socket pair".into())?;
    let intermediate = sys::fork(move || {
        if let Err(error) = run_intermediate(&child_end, outside, inside) {
            report_failure(&child_end, &error);
        }
    })
    .during(|| "fork".into())?;

    let progress = StartupProgress::receive_all(&shim_end, on_created);
    // If this fails, the shim's event loop reaps the intermediate process.
    let _ = waitpid(Some(intermediate), WaitOptions::empty());
    progress?.into_result()
}

fn run_intermediate<T>(
    channel: &StartupChannel,
    outside: impl FnOnce(&StartupChannel) -> Result<T>,
    inside: impl FnOnce(&StartupChannel, T) -> Result<Infallible>,
) -> Result<()> {
    // Both forked children will run alongside the container's processes or become one, so make them
    // non-dumpable to keep those processes from inspecting them.
    set_dumpable_behavior(DumpableBehavior::NotDumpable).during(|| "make the process non-dumpable".into())?;
    let prepared = outside(channel)?;

    let pid = sys::fork(|| {
        let Err(error) = inside(channel, prepared);
        report_failure(channel, &error);
    })
    .during(|| "fork the container's process".into())?;
    channel.send(&StartupMessage::Forked(pid)).during(|| "report the PID".into())
}

/// Sends a forked child's error to the shim.
fn report_failure(channel: &StartupChannel, error: &SetupError) {
    // Sending the error message does not fail, because the shim reads the startup channel until EOF.
    let _ = channel.send(&StartupMessage::Failed(error.to_string()));
}

/// The startup messages received from the forked children.
#[derive(Debug, Default)]
struct StartupProgress {
    pid: Option<Pid>,
    terminal: Option<OwnedFd>,
    ready: bool,
    failure: Option<SetupError>,
}

impl StartupProgress {
    /// Receives messages until both children have exited or called `exec`.
    fn receive_all(channel: &StartupChannel, on_created: impl Fn(Pid) -> Result<()>) -> Result<Self> {
        let mut progress = Self::default();
        let mut is_child_waiting = false;
        while let Some(message) = channel.receive().during(|| "listen to the container's process".into())? {
            match message {
                StartupMessage::Forked(pid) => progress.pid = Some(pid),
                StartupMessage::Terminal(master) => progress.terminal = Some(master),
                StartupMessage::Created => is_child_waiting = true,
                StartupMessage::Ready => progress.ready = true,
                StartupMessage::Failed(message) => progress.failure = Some(SetupError::Reported { message }),
            }

            // `Forked` and `Created` come from different processes, in either order.
            if is_child_waiting && let Some(pid) = progress.pid {
                is_child_waiting = false;
                let outcome = on_created(pid);
                // The child may have been killed meanwhile, which shows as a missing `Ready`.
                let _ = channel.send_outcome(outcome);
            }
        }
        Ok(progress)
    }

    fn into_result(self) -> Result<SpawnedProcess> {
        let error = match self.failure {
            Some(error) => error,
            // The process died without a message, most likely from an OOM kill, which nothing else would report.
            None if !self.ready => SetupError::KilledBeforeExec,
            None => {
                let pid = self.pid.ok_or(SetupError::NoPid)?;
                return Ok(SpawnedProcess { pid, terminal: self.terminal });
            }
        };

        if let Some(pid) = self.pid {
            // Ignore errors: the process has usually exited already.
            let _ = kill_process(pid, Signal::KILL);
            let _ = waitpid(Some(pid), WaitOptions::empty());
        }
        Err(error)
    }
}
