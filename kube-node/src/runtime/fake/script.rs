//! How containers of an image behave.

use std::{collections::BTreeMap, time::Duration};

use crate::seam::{ExecOutput, Probe};
use crate::{Error, Result};

/// What containers of an image do; `Default` runs until stopped and ends with code 0 at once when told to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Script {
    /// How long it runs; `None`: until it is stopped.
    pub run_for: Option<Duration>,
    /// Its exit code.
    pub exit_code: i32,
    /// Whether its end counts as killed for memory.
    pub oom_killed: bool,
    /// How long it takes to react to the stop signal; longer than the grace means exit code 137.
    pub stop_takes: Duration,
    /// Lines on standard output right after the start.
    pub logs: Vec<String>,
    /// Makes `start_container` fail with this text.
    pub start_error: Option<String>,
    /// Makes `pull` fail with this text.
    pub pull_error: Option<String>,
    /// How long after its start it listens; until then HTTP, TCP and gRPC probes fail with `connection refused`.
    pub listens_after: Duration,
    /// How long after its start it hangs, so that those probes time out; `None`: never.
    pub hangs_after: Option<Duration>,
    /// The status codes of HTTP probes and hooks by path; any other path answers 200.
    pub http: BTreeMap<String, u16>,
    /// What commands answer that are executed in it.
    pub exec: ExecOutput,
    /// What these commands answer instead.
    pub commands: BTreeMap<Vec<String>, Command>,
}

/// What a command does that is executed in a container: it prints its output, takes its time, sends its input back until that ends, and exits.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Command {
    /// What it prints, and its exit code.
    pub output: ExecOutput,
    /// How long it takes.
    pub takes: Duration,
}

impl Script {
    /// The answer to a probe of a container that has run for `age`.
    pub(super) async fn answer(&self, probe: &Probe, age: Duration) -> Result<()> {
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

    pub(super) fn command(&self, words: &[String]) -> Command {
        let other = || Command { output: self.exec.clone(), takes: Duration::ZERO };
        self.commands.get(words).cloned().unwrap_or_else(other)
    }
}
