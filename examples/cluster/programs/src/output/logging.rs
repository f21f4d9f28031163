//! Sets up the process's log: its level, and text or JSON.

use std::io::IsTerminal;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

pub use crate::output::log_flags::{LogFlags, LogFormat, LogLevel};
use crate::output::log_format::LineFormat;
use crate::output::{activity, role_logs};

/// How a process logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogSetup<'a> {
    flags: LogFlags,
    /// A level from another flag than `--log-level`, such as `--v`.
    level: Option<&'a str>,
    /// The level if neither a flag nor `RUST_LOG` sets one.
    default_level: LogLevel,
}

impl<'a> LogSetup<'a> {
    /// Logs what an operator needs to know of a long-running process.
    pub fn server(flags: LogFlags) -> Self {
        Self { flags, level: None, default_level: LogLevel::Info }
    }

    /// Logs only warnings, for a command that prints its own results.
    pub fn command() -> Self {
        Self { default_level: LogLevel::Warn, ..Self::server(LogFlags::default()) }
    }

    pub(crate) fn or_level(self, level: Option<&'a str>) -> Self {
        Self { level, ..self }
    }

    /// Installs the process's subscriber, which writes to stderr.
    pub(crate) fn install(self) {
        let flags = self.flags.activate();
        let filter = match flags.log_level.map(LogLevel::as_str).or(self.level) {
            Some(level) => filter_for(level),
            None => {
                EnvFilter::try_from_default_env().unwrap_or_else(|_| filter_for(self.default_level.as_str()))
            }
        };

        let format = LineFormat { is_json: flags.is_json(), has_time: true };
        let layer = format.layer(stderr_without_activity, std::io::stderr().is_terminal());
        tracing_subscriber::registry().with(filter).with(layer).with(role_logs::layer()).init();
    }
}

/// Erases the activity line first, so that a log line is not appended to it.
fn stderr_without_activity() -> std::io::Stderr {
    activity::erase();
    std::io::stderr()
}

/// Leaves out `kube_client`, which logs errors that its callers report or retry, and at `info` the access log.
fn filter_for(level: &str) -> EnvFilter {
    let access_log = if level == "info" { ",ingress::access=off" } else { "" };
    EnvFilter::new(format!("{level},kube_client=off{access_log}"))
}
