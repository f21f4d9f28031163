//! Runs OCI hooks.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use kube_node_host::oci::Hook;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, PidfdFlags, WaitOptions, pidfd_open, waitpid};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::Serialize;

use super::channel::StartupChannel;
use super::{ErrorContext, Result, SetupError};
use crate::shim::sys;

/// The maximum hook timeout, in seconds. A running hook blocks the shim, and with it the whole pod.
const MAX_TIMEOUT_SECS: u64 = 60;
/// The maximum number of bytes of a failed hook's output to include in the error.
const MAX_OUTPUT_BYTES: usize = 1024;

/// The OCI container state that is passed to hooks on stdin.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OciState<'a> {
    pub(super) oci_version: &'a str,
    pub(super) id: &'a str,
    pub(super) status: OciStatus,
    pub(super) bundle: &'a Path,
    /// The container's process as the hook sees it, unless it has exited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pid: Option<i32>,
}

/// A container's lifecycle stage, as the OCI runtime spec names it.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum OciStatus {
    Creating,
    Created,
    Running,
    Stopped,
}

/// The node's network namespace, which the shim has left for the pod's. `None` for a `hostNetwork` pod. The shim
/// stays in the node's mount and PID namespaces.
#[derive(Debug)]
pub(in crate::shim) struct NodeNamespaces(pub(in crate::shim) Option<File>);

impl NodeNamespaces {
    /// Runs hooks in the node's namespaces. A child enters them, so that the shim cannot be left there.
    pub(super) fn run(&self, hooks: &[Hook], state: &OciState<'_>) -> Result<()> {
        if hooks.is_empty() {
            return Ok(());
        }
        let (shim_end, child_end) = StartupChannel::pair().during(|| "create a socket pair".into())?;
        let child = sys::fork(move || {
            let outcome = self.enter().and_then(|()| run(hooks, state));
            // If the outcome cannot be sent, the shim reports that there was none.
            let _ = child_end.send_outcome(outcome);
        });
        let child = child.during(|| "fork".into())?;

        let outcome = shim_end.receive_outcome();
        // If this fails, the shim's event loop reaps the child.
        let _ = waitpid(Some(child), WaitOptions::empty());
        outcome
    }

    fn enter(&self) -> Result<()> {
        let Some(network) = &self.0 else { return Ok(()) };
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
            .during(|| "enter the node's network namespace".into())
    }

    /// Runs `poststart` or `poststop` hooks. A failure affects neither the container nor the other hooks, and
    /// goes to the shim's log.
    pub(super) fn notify(&self, hooks: &[Hook], state: &OciState<'_>) {
        for hook in hooks {
            if let Err(error) = self.run(std::slice::from_ref(hook), state) {
                // A failure to write to the log has nowhere to be reported.
                let _ = writeln!(std::io::stderr(), "container {}: {error}", state.id);
            }
        }
    }
}

/// Runs hooks in order, stopping at the first failure.
pub(super) fn run(hooks: &[Hook], state: &OciState<'_>) -> Result<()> {
    if hooks.is_empty() {
        return Ok(());
    }

    let input = serde_json::to_vec(state).during(|| "serialize the container state for hooks".into())?;
    for hook in hooks {
        run_one(hook, &input)
            .map_err(|error| SetupError::Hook { path: hook.path.clone(), cause: Box::new(error) })?;
    }
    Ok(())
}

fn run_one(hook: &Hook, state: &[u8]) -> Result<()> {
    // Capture output in a memfd rather than a pipe, which would need draining and could be held open by the
    // hook's background processes.
    let output_file =
        memfd_create("hook", MemfdFlags::CLOEXEC).during(|| "create a file for its output".into())?;
    let output_file = File::from(output_file);
    let output = || output_file.try_clone().during(|| "duplicate a file descriptor".into());

    let mut command = Command::new(&hook.path);
    command.env_clear().envs(hook.env.iter().filter_map(|entry| entry.split_once('=')));
    if let Some((name, args)) = hook.args.split_first() {
        command.arg0(name).args(args);
    }
    command.stdin(Stdio::piped()).stdout(output()?).stderr(output()?);

    let mut child = command.spawn().during(|| "start it".into())?;
    if let Some(mut stdin) = child.stdin.take() {
        // Ignore write errors: a hook that does not need the state may have closed stdin.
        let _ = stdin.write_all(state);
    }

    let limit = hook.timeout.unwrap_or(MAX_TIMEOUT_SECS).min(MAX_TIMEOUT_SECS);
    let status = wait(&mut child, limit)?;
    if status.success() {
        return Ok(());
    }

    let mut message = [0; MAX_OUTPUT_BYTES];
    let length = output_file.read_at(&mut message, 0).unwrap_or_default();
    let message = String::from_utf8_lossy(message.get(..length).unwrap_or_default());
    Err(SetupError::HookExited { status, output: message.trim().to_owned() })
}

/// Waits for a hook to exit, and kills it after `seconds`.
fn wait(child: &mut Child, seconds: u64) -> Result<ExitStatus> {
    let context = || "wait for it".to_owned();
    let process = pidfd_open(Pid::from_child(child), PidfdFlags::empty()).during(context)?;
    let limit = Timespec { tv_sec: i64::try_from(seconds).unwrap_or_default(), tv_nsec: 0 };
    let ended = retry_on_intr(|| poll(&mut [PollFd::new(&process, PollFlags::IN)], Some(&limit)));
    let timed_out = ended.during(context)? == 0;
    if timed_out {
        // Ignore the error: the hook may have just exited.
        let _ended = child.kill();
    }
    let status = child.wait().during(context)?;
    if timed_out { Err(SetupError::HookTimedOut { seconds }) } else { Ok(status) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hook(script: &str, timeout: Option<u64>) -> Hook {
        let args = ["sh", "-c", script].map(str::to_owned).to_vec();
        Hook { path: "/bin/sh".into(), args, env: vec!["WORD=said".to_owned()], timeout }
    }

    #[test]
    fn hook_receives_state_and_reports_failure_and_timeout() {
        let dir = tempfile::tempdir().unwrap();
        let state = OciState {
            oci_version: "1.0.2",
            id: "c1",
            status: OciStatus::Creating,
            bundle: dir.path(),
            pid: Some(7),
        };
        let file = dir.path().join("heard");
        let record_state = hook(&format!("read state; echo \"$state\" > {}", file.display()), None);
        run(&[record_state], &state).unwrap();
        let received: serde_json::Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        assert_eq!((&received["id"], &received["status"]), (&"c1".into(), &"creating".into()));
        assert_eq!(received["pid"], 7);
        let error = run(&[hook("echo $WORD; exit 3", None)], &state).unwrap_err();
        assert_eq!(error.to_string(), "error running hook /bin/sh: exit status: 3: said");
        let error = run(&[hook("read state; while :; do :; done", Some(1))], &state).unwrap_err();
        assert!(error.to_string().ends_with("timed out after 1 s"), "{error}");
    }
}
