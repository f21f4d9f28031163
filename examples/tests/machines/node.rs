//! A machine with `cluster` on its `PATH`, and root's terminals on it.

use std::fs;
use std::sync::Arc;

use crate::cluster::BINARY;
use crate::host::{as_root, boot_server, spawn_in_login_shell};
use crate::machine::Machine;
use crate::network::{Network, address};
use crate::shell::{Output, assert_contains, ensure, eventually};

/// The job of [`Node::start`].
pub(crate) const FOREGROUND: &str = "foreground";

pub(crate) struct Node {
    pub(crate) machine: Machine,
    pub(crate) network: Arc<Network>,
}

impl Node {
    /// Boots a server, and installs `cluster` without starting it.
    pub(crate) fn boot(network: &Arc<Network>, name: &'static str) -> Self {
        let machine = boot_server(network, name);
        machine.run(&format!("cp {BINARY} bin/")).unwrap();
        Self { machine, network: network.clone() }
    }

    /// Boots the server `one`, and starts a cluster without the demo as its service.
    pub(crate) fn with_cluster(network: &Arc<Network>) -> Self {
        let node = Self::boot(network, "one");
        node.run("cluster service install --no-demo");
        node
    }

    /// Runs commands as root, with the variables that the pages use for the node.
    pub(crate) fn try_run(&self, commands: &str) -> Output {
        let name = self.machine.name;
        as_root(&self.machine, &format!("NODE={name} NODE_IP={}\n{commands}", address(name)))
    }

    /// Returns the output of commands that must succeed.
    #[track_caller]
    pub(crate) fn run(&self, commands: &str) -> String {
        match self.try_run(commands) {
            Ok(output) => output,
            Err(output) => panic!("{commands}\nhas failed on {}:\n{output}", self.machine.name),
        }
    }

    #[track_caller]
    pub(crate) fn assert_prints(&self, commands: &str, expected: &[&str]) {
        assert_contains(&self.run(commands), expected);
    }

    /// Repeats commands until they succeed and print `expected`.
    #[track_caller]
    pub(crate) fn await_output(&self, commands: &str, expected: &str) {
        self.await_text(FOREGROUND, expected, || self.try_run(commands));
    }

    #[track_caller]
    pub(crate) fn await_ready(&self, node: &str) {
        self.await_output(&format!("kubectl get node {node}"), " Ready ");
    }

    /// Repeats a request from another host of the LAN until the response contains `expected`.
    #[track_caller]
    pub(crate) fn await_lan_response(&self, arguments: &str, expected: &str) {
        let request = format!("curl -isS --noproxy '*' --max-time 3 {arguments}");
        self.await_text(FOREGROUND, expected, || self.network.run(&request));
    }

    #[track_caller]
    pub(crate) fn apply(&self, manifest: &str) {
        self.run(&format!("kubectl apply -f - <<'YAML'\n{manifest}\nYAML"));
    }

    /// Creates a pod, and waits until it is ready.
    #[track_caller]
    pub(crate) fn run_pod(&self, name: &str, image: &str) {
        self.run(&format!(
            "kubectl run {name} --image {image}
            kubectl wait pod/{name} --for condition=Ready --timeout 2m || {{ kubectl events --for pod/{name}; false; }}"
        ));
    }

    /// Starts commands that stay in the foreground of the first terminal.
    pub(crate) fn start(&self, commands: &str) {
        self.spawn(FOREGROUND, commands);
    }

    /// Starts a cluster in the first terminal, in place of the previous one, and waits for its summary.
    #[track_caller]
    pub(crate) fn start_cluster(&self, command: &str) {
        if self.machine.dir.join(format!("{FOREGROUND}.pid")).exists() {
            self.interrupt(FOREGROUND);
        }
        self.start(command);
        self.await_log(FOREGROUND, "Ctrl-C stops the cluster");
    }

    /// Starts commands that stay in the foreground of a terminal of their own, which has no `KUBECONFIG`.
    pub(crate) fn spawn(&self, job: &str, commands: &str) {
        spawn_in_login_shell(&self.machine, job, "bash", commands);
    }

    /// Presses Ctrl-C in a job's terminal and waits for its end. Its log moves aside, so that the job can start again.
    #[track_caller]
    pub(crate) fn interrupt(&self, job: &str) {
        self.machine.run(&format!("kill -INT -- -$(<{job}.pid)")).unwrap();
        self.machine.wait(job);
        self.machine.run(&format!("cat {job}.log >>{job}.earlier.log; rm {job}.{{log,pid,exit}}")).unwrap();
    }

    /// Returns a job's output once it contains `expected`.
    #[track_caller]
    pub(crate) fn await_log(&self, job: &str, expected: &str) -> String {
        let log = self.machine.dir.join(format!("{job}.log"));
        self.await_text(job, expected, || fs::read_to_string(&log).map_err(|error| error.to_string()))
    }

    /// Returns the first output that contains `expected`. Fails at once if the job has exited.
    #[track_caller]
    fn await_text(&self, job: &str, expected: &str, read: impl Fn() -> Output) -> String {
        eventually(|| {
            assert_eq!(self.machine.exit_code(job), None, "the job {job} has exited");
            let output = read()?;
            ensure(output.contains(expected), format!("expected {expected:?} in:\n{output}"))?;
            Ok(output)
        })
    }
}
