//! Runs OCI hooks during container creation.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use kube_node_host::oci::Hook;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, PidfdFlags, getpid, pidfd_open};
use serde::Serialize;

use super::{ErrorContext, Result};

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
    pub(super) status: &'static str,
    pub(super) bundle: &'a Path,
}

/// Runs hooks in order, stopping at the first failure.
pub(super) fn run(hooks: &[Hook], state: &OciState<'_>) -> Result<()> {
    #[derive(Serialize)]
    struct HookInput<'a> {
        #[serde(flatten)]
        state: &'a OciState<'a>,
        pid: i32,
    }
    if hooks.is_empty() {
        return Ok(());
    }
    let input = serde_json::to_vec(&HookInput { state, pid: getpid().as_raw_pid() });
    let input = input.during(|| "serialize the container state for hooks".into())?;
    hooks.iter().try_for_each(|hook| {
        run_one(hook, &input).map_err(|error| format!("error running hook {}: {error}", hook.path.display()))
    })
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
        let _unread = stdin.write_all(state);
    }
    let limit = hook.timeout.unwrap_or(MAX_TIMEOUT_SECS).min(MAX_TIMEOUT_SECS);
    let status = wait(&mut child, limit)?;
    if status.success() {
        return Ok(());
    }
    let mut message = [0; MAX_OUTPUT_BYTES];
    let length = output_file.read_at(&mut message, 0).unwrap_or_default();
    let message = String::from_utf8_lossy(message.get(..length).unwrap_or_default());
    Err(format!("{status}: {}", message.trim()))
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
    if timed_out { Err(format!("timed out after {seconds} s")) } else { Ok(status) }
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
        let state = OciState { oci_version: "1.0.2", id: "c1", status: "creating", bundle: dir.path() };
        let file = dir.path().join("heard");
        let record_state = hook(&format!("read state; echo \"$state\" > {}", file.display()), None);
        run(&[record_state], &state).unwrap();
        let received: serde_json::Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        assert_eq!((&received["id"], &received["status"]), (&"c1".into(), &"creating".into()));
        assert_eq!(received["pid"], std::process::id());
        let error = run(&[hook("echo $WORD; exit 3", None)], &state).unwrap_err();
        assert_eq!(error, "error running hook /bin/sh: exit status: 3: said");
        let error = run(&[hook("read state; while :; do :; done", Some(1))], &state).unwrap_err();
        assert!(error.ends_with("timed out after 1 s"), "{error}");
    }
}
