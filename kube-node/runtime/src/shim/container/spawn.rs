//! Creates a container process with a double fork.

use std::convert::Infallible;
use std::os::fd::OwnedFd;

use rustix::process::{
    DumpableBehavior, Pid, Signal, WaitOptions, kill_process, set_dumpable_behavior, waitpid,
};

use super::channel::{StartupChannel, StartupMessage};
use super::{ErrorContext, Result};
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
        if let Err(text) = run_intermediate(&child_end, outside, inside) {
            // Sending the error message does not fail, because the shim reads the startup channel until EOF.
            let _sent = child_end.send(&StartupMessage::Failed(text));
        }
    })
    .during(|| "fork".into())?;
    let messages = StartupProgress::receive_all(&shim_end, on_created);
    let _reaped = waitpid(Some(intermediate), WaitOptions::empty());
    messages.and_then(StartupProgress::into_result)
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
        let Err(text) = inside(channel, prepared);
        let _sent = channel.send(&StartupMessage::Failed(text));
    })
    .during(|| "fork the container's process".into())?;
    channel.send(&StartupMessage::Forked(pid)).during(|| "report the PID".into())
}

/// The startup messages received from the forked children.
#[derive(Debug, Default)]
struct StartupProgress {
    pid: Option<Pid>,
    terminal: Option<OwnedFd>,
    ready: bool,
    failure: Option<String>,
}

impl StartupProgress {
    fn receive_all(channel: &StartupChannel, on_created: impl Fn(Pid) -> Result<()>) -> Result<Self> {
        let mut messages = Self::default();
        let mut is_waiting = false;
        while let Some(message) = channel.receive().during(|| "listen to the container's process".into())? {
            match message {
                StartupMessage::Forked(pid) => messages.pid = Some(pid),
                StartupMessage::Terminal(master) => messages.terminal = Some(master),
                StartupMessage::Created => is_waiting = true,
                StartupMessage::Ready => messages.ready = true,
                StartupMessage::Failed(text) => messages.failure = Some(text),
            }
            // `Forked` and `Created` come from different processes, in either order.
            if is_waiting && let Some(pid) = messages.pid {
                is_waiting = false;
                let _killed = channel.send_outcome(on_created(pid));
            }
        }
        Ok(messages)
    }

    fn into_result(self) -> Result<SpawnedProcess> {
        let failure = self.failure.or_else(|| {
            // The process died without a message, most likely from an OOM kill, which nothing else would report.
            (!self.ready).then(|| "the process was killed before it could execute its program".to_owned())
        });
        match (self.pid, failure) {
            (Some(pid), None) => Ok(SpawnedProcess { pid, terminal: self.terminal }),
            (None, None) => Err("the process has no PID".to_owned()),
            (pid, Some(text)) => {
                if let Some(pid) = pid {
                    let _ended = kill_process(pid, Signal::KILL);
                    let _reaped = waitpid(Some(pid), WaitOptions::empty());
                }
                Err(text)
            }
        }
    }
}
