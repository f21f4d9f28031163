//! Scripted behaviour of fake containers, per image.

use std::{collections::BTreeMap, time::Duration};

use crate::seam::{ExecOutput, Probe};
use crate::{Error, Result};

/// The behaviour of an image's containers. By default a container runs until it is stopped, and then exits
/// immediately with code 0.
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
    /// Makes `pull` fail with this message.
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
    /// Returns the result of probing a container that has run for `age`.
    pub(super) async fn probe_result(&self, probe: &Probe, age: Duration) -> Result<()> {
        if age < self.listens_after {
            return Err(Error::Failed("connect: connection refused".to_owned()));
        }
        if self.hangs_after.is_some_and(|after| age >= after) {
            std::future::pending::<()>().await;
        }
        let Probe::Http { path, .. } = probe else { return Ok(()) };
        match self.http.get(path) {
            None | Some(200..=399) => Ok(()),
            Some(code) => Err(Error::Failed(format!("HTTP probe failed with statuscode: {code}"))),
        }
    }

    pub(super) fn command(&self, argv: &[String]) -> Command {
        let fallback = || Command { output: self.exec.clone(), takes: Duration::ZERO };
        self.commands.get(argv).cloned().unwrap_or_else(fallback)
    }
}
