//! Scripted behaviour of fake containers.

use std::{collections::BTreeMap, time::Duration};

use crate::seam::{ExecOutput, Probe, ProbeOutcome};

/// The output of a container or command that has no scripted output.
pub(super) const SIMULATION_NOTICE: &str = "This container is simulated: it runs no process.";

/// The behaviour of the containers that a [`Selector`](super::Selector) selects. With the default script, a
/// container runs until it is stopped, even in a Job, and then exits immediately with code 0.
///
/// A script without [`run_for`](Self::run_for) applies to an init container only if it selects the container
/// by name, or by an image that no regular container of the pod has.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Script {
    /// How long the container runs. With `None` it runs until it is stopped.
    pub run_for: Option<Duration>,
    /// The container's exit code.
    pub exit_code: i32,
    /// Whether the container's exit is reported as `OOMKilled`.
    pub oom_killed: bool,
    /// How long the container takes to exit after the stop signal. If this exceeds the grace period, the exit
    /// code is 137.
    pub stop_takes: Duration,
    /// Lines written to stdout right after the container starts.
    pub logs: Vec<String>,
    /// Makes `start_container` fail with this message.
    pub start_error: Option<String>,
    /// Makes `pull` fail with this message. A pull belongs to no pod, so a script that selects by more than
    /// the image fails `create_container` instead.
    pub pull_error: Option<String>,
    /// How long after starting the container begins to listen. Until then HTTP, TCP and gRPC probes fail with
    /// `connection refused`.
    pub listens_after: Duration,
    /// How long after starting the container hangs, so that HTTP, TCP and gRPC probes time out. With `None`
    /// it never hangs.
    pub hangs_after: Option<Duration>,
    /// The status codes for HTTP probes and hooks, by path. Any other path returns 200.
    pub http: BTreeMap<String, u16>,
    /// The default output of commands executed in the container.
    pub exec: ExecOutput,
    /// The behaviour of specific commands, which overrides `exec`.
    pub commands: BTreeMap<Vec<String>, Command>,
    /// The container's CPU usage in millicores. With `None` it is derived from the pod; see [the module](super).
    pub cpu_millis: Option<u64>,
    /// The container's memory usage in bytes. With `None` it is derived from the pod.
    pub memory_bytes: Option<u64>,
}

/// The behaviour of a command executed in a fake container: it prints its output, sleeps, echoes stdin until
/// EOF, and exits.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Command {
    /// The command's output and exit code.
    pub output: ExecOutput,
    /// How long the command takes.
    pub takes: Duration,
}

impl Script {
    /// Returns the outcome of probing a container that has run for `age`.
    pub(super) async fn probe_outcome(&self, probe: &Probe, age: Duration) -> ProbeOutcome {
        if age < self.listens_after {
            return ProbeOutcome::Failure("connect: connection refused".to_owned());
        }
        if self.hangs_after.is_some_and(|after| age >= after) {
            std::future::pending::<()>().await;
        }
        match probe {
            Probe::Http { path, .. } => ProbeOutcome::HttpStatus(self.http.get(path).copied().unwrap_or(200)),
            _ => ProbeOutcome::Success,
        }
    }

    pub(super) fn has_command(&self, argv: &[String]) -> bool {
        self.commands.contains_key(argv) || self.exec != ExecOutput::default()
    }

    pub(super) fn command(&self, argv: &[String]) -> Command {
        match self.commands.get(argv) {
            Some(command) => command.clone(),
            None => Command { output: self.exec.clone(), takes: Duration::ZERO },
        }
    }
}
