//! Programs that are run while a container is made.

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

use super::{During, Result};

/// How many seconds a hook has at most: the supervisor waits for it, and the whole pod for the supervisor.
const LONGEST: u64 = 60;
/// How much is told of what a failed hook has said, in bytes.
const WORDS: usize = 1024;

/// What hooks are told about their container, in OCI's words.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct State<'a> {
    pub(super) oci_version: &'a str,
    pub(super) id: &'a str,
    pub(super) status: &'static str,
    pub(super) bundle: &'a Path,
}

/// Runs hooks one after the other, until one fails.
pub(super) fn run(hooks: &[Hook], state: &State<'_>) -> Result<()> {
    #[derive(Serialize)]
    struct Told<'a> {
        #[serde(flatten)]
        state: &'a State<'a>,
        pid: i32,
    }
    if hooks.is_empty() {
        return Ok(());
    }
    let told = serde_json::to_vec(&Told { state, pid: getpid().as_raw_pid() });
    let told = told.during(|| "serialize the container state for hooks".into())?;
    hooks.iter().try_for_each(|hook| {
        run_one(hook, &told).map_err(|error| format!("error running hook {}: {error}", hook.path.display()))
    })
}

fn run_one(hook: &Hook, state: &[u8]) -> Result<()> {
    // A file and no pipe: nobody has to read it meanwhile, and what the hook leaves running cannot keep it open.
    let words = memfd_create("hook", MemfdFlags::CLOEXEC).during(|| "create a file for its output".into())?;
    let words = File::from(words);
    let output = || words.try_clone().during(|| "duplicate a file descriptor".into());
    let mut command = Command::new(&hook.path);
    command.env_clear().envs(hook.env.iter().filter_map(|entry| entry.split_once('=')));
    if let Some((name, args)) = hook.args.split_first() {
        command.arg0(name).args(args);
    }
    command.stdin(Stdio::piped()).stdout(output()?).stderr(output()?);
    let mut child = command.spawn().during(|| "start it".into())?;
    if let Some(mut stdin) = child.stdin.take() {
        // One that does not want to know has closed it.
        let _unread = stdin.write_all(state);
    }
    let limit = hook.timeout.unwrap_or(LONGEST).min(LONGEST);
    let status = wait(&mut child, limit)?;
    if status.success() {
        return Ok(());
    }
    let mut said = [0; WORDS];
    let length = words.read_at(&mut said, 0).unwrap_or_default();
    let said = String::from_utf8_lossy(said.get(..length).unwrap_or_default());
    Err(format!("{status}: {}", said.trim()))
}

/// Waits for the end of a hook, and ends it after so many seconds.
fn wait(child: &mut Child, seconds: u64) -> Result<ExitStatus> {
    let what = || "wait for it".to_owned();
    let process = pidfd_open(Pid::from_child(child), PidfdFlags::empty()).during(what)?;
    let limit = Timespec { tv_sec: i64::try_from(seconds).unwrap_or_default(), tv_nsec: 0 };
    let ended = retry_on_intr(|| poll(&mut [PollFd::new(&process, PollFlags::IN)], Some(&limit)));
    let is_late = ended.during(what)? == 0;
    if is_late {
        // It may have ended just now.
        let _ended = child.kill();
    }
    let status = child.wait().during(what)?;
    if is_late { Err(format!("timed out after {seconds} s")) } else { Ok(status) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hook(script: &str, timeout: Option<u64>) -> Hook {
        let args = ["sh", "-c", script].map(str::to_owned).to_vec();
        Hook { path: "/bin/sh".into(), args, env: vec!["WORD=said".to_owned()], timeout }
    }

    #[test]
    fn a_hook_hears_of_its_container_and_what_it_says_last_is_told() {
        let folder = tempfile::tempdir().unwrap();
        let state = State { oci_version: "1.0.2", id: "c1", status: "creating", bundle: folder.path() };
        let file = folder.path().join("heard");
        let hear = hook(&format!("read state; echo \"$state\" > {}", file.display()), None);
        run(&[hear], &state).unwrap();
        let heard: serde_json::Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        assert_eq!((&heard["id"], &heard["status"]), (&"c1".into(), &"creating".into()));
        assert_eq!(heard["pid"], std::process::id());
        let error = run(&[hook("echo $WORD; exit 3", None)], &state).unwrap_err();
        assert_eq!(error, "error running hook /bin/sh: exit status: 3: said");
        let error = run(&[hook("read state; while :; do :; done", Some(1))], &state).unwrap_err();
        assert!(error.ends_with("timed out after 1 s"), "{error}");
    }
}
