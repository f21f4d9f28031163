//! A test fixture that simulates a machine: an isolated network namespace and a temporary directory.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::Value;
use tempfile::TempDir;
use test_support::{Deadline, require_programs, require_root};

const CLUSTER: &str = env!("CARGO_BIN_EXE_cluster");
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const NETWORK_SETUP_SCRIPT: &str = "ip link set lo up && ip link add eth0 type veth peer eth1 && ip address add 192.0.2.10/24 dev eth0 \
    && ip link set eth0 up && ip link set eth1 up && ip route add default via 192.0.2.1";

/// A command's stdout if it succeeded, or its stderr if it failed.
pub(super) type CommandOutput = Result<String, String>;

pub(super) struct MachineFixture {
    dir: TempDir,
    /// The data directory, relative to `dir`.
    pub(super) data_dir: &'static str,
    process: Option<Child>,
}

impl MachineFixture {
    /// Moves the current thread, and thus the commands that it spawns, into a new network namespace. Returns
    /// `None` if the test must be skipped.
    pub(super) async fn new() -> Option<Self> {
        if !(require_root() && require_programs(&["kubectl", "ip", "unshare"])) {
            return None;
        }
        let mut holder =
            Command::new("unshare").args(["--net", "cat"]).stdin(Stdio::piped()).spawn().unwrap();
        let namespace = format!("/proc/{}/ns/net", holder.id());
        wait_until(|| {
            fs::read_link(&namespace).unwrap() != fs::read_link("/proc/thread-self/ns/net").unwrap()
        })
        .await;
        move_into_link_name_space(File::open(namespace).unwrap().as_fd(), Some(LinkNameSpaceType::Network))
            .unwrap();
        // `wait` closes the child's stdin, so `cat` exits.
        holder.wait().unwrap();
        let machine = Self { dir: tempfile::tempdir().unwrap(), data_dir: "data", process: None };
        machine.shell(NETWORK_SETUP_SCRIPT).unwrap();
        Some(machine)
    }

    /// Returns a second machine in the same network namespace.
    pub(super) fn neighbor(&self) -> Self {
        Self { dir: tempfile::tempdir().unwrap(), data_dir: "data", process: None }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts the cluster with `flags`, after stopping any running instance.
    pub(super) async fn start(&mut self, flags: &str) {
        self.launch(&format!("--runtime=fake --no-demo {flags}")).await;
    }

    /// Like [`start`](Self::start), but adds only `--data-dir` to the command line.
    pub(super) async fn launch(&mut self, line: &str) {
        self.stop().await;
        let log = File::create(self.path("log")).unwrap();
        let mut command = self.command(CLUSTER);
        command.args(line.split_whitespace()).args(["--data-dir", self.data_dir]);
        self.process = Some(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
        wait_until(|| self.has_exited() || self.log().contains("Ctrl-C")).await;
        assert!(!self.has_exited(), "the cluster has exited");
    }

    pub(super) async fn stop(&mut self) {
        if let Some(process) = &self.process {
            kill_process(Pid::from_child(process), Signal::TERM).unwrap();
            wait_until(|| self.has_exited()).await;
            self.process = None;
        }
    }

    fn has_exited(&mut self) -> bool {
        self.process.as_mut().is_none_or(|process| process.try_wait().unwrap().is_some())
    }

    /// Returns the stdout and stderr of the most recently started cluster process.
    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    /// Runs a `cluster` subcommand against the data directory.
    pub(super) fn cluster(&self, line: &str) -> CommandOutput {
        run(self.command(CLUSTER).args(line.split_whitespace()).args(["--data-dir", self.data_dir]))
    }

    pub(super) fn kubectl(&self, line: &str) -> CommandOutput {
        run(self.command("kubectl").arg("--request-timeout=60s").args(line.split_whitespace()))
    }

    /// Runs the built-in etcdctl.
    pub(super) fn etcdctl(&self, line: &str) -> CommandOutput {
        let socket = format!("--endpoints=unix://{}/etcd/etcd.sock", self.data_dir);
        run(self
            .command(CLUSTER)
            .arg0("etcdctl")
            .args([&socket, "--command-timeout=60s"])
            .args(line.split_whitespace()))
    }

    pub(super) fn shell(&self, script: &str) -> CommandOutput {
        run(self.command("sh").args(["-c", script]))
    }

    pub(super) fn create(&self, object: &Value) -> CommandOutput {
        fs::write(self.path("object.json"), object.to_string()).unwrap();
        self.kubectl("create -f object.json")
    }

    pub(super) fn has_object(&self, object: &str) -> bool {
        !self.kubectl(&format!("get --ignore-not-found -o name {object}")).unwrap().is_empty()
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command
            .current_dir(self.dir.path())
            .env("HOME", self.dir.path())
            .env_remove("RUST_LOG")
            .stdin(Stdio::null());
        command.env("KUBECONFIG", self.path(self.data_dir).join("admin.kubeconfig"));
        command
    }
}

impl Drop for MachineFixture {
    #[expect(clippy::print_stderr, reason = "the log explains a failed test")]
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill().and_then(|()| process.wait());
        }
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}

fn run(command: &mut Command) -> CommandOutput {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(if output.status.success() { &output.stdout } else { &output.stderr })
        .into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[track_caller]
pub(super) fn wait_until(mut condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    let deadline = Deadline::start();
    async move {
        while !condition() {
            deadline.sleep(POLL_INTERVAL).await;
        }
    }
}

#[track_caller]
pub(super) fn assert_fails_with(output: CommandOutput, cause: &str) {
    assert!(output.as_ref().is_err_and(|error| error.contains(cause)), "{output:?} lacks {cause:?}");
}
