//! The flags for the log's level and format.

use std::sync::OnceLock;

use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};

/// The flags with which the log was set up.
static ACTIVE: OnceLock<LogFlags> = OnceLock::new();

/// The log's level and format.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LogFlags {
    /// The least severe messages to log, also in the control plane's static pods [default: what RUST_LOG says, or info].
    #[arg(long, value_name = "LEVEL")]
    pub log_level: Option<LogLevel>,
    /// The format of the log, also in the control plane's static pods [default: text].
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<LogFormat>,
}

/// The severity of a log message.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum LogLevel {
    /// Failures that need an operator.
    Error,
    /// Outages, and settings without effect.
    Warn,
    /// Leader changes, joins, backups and renewals.
    Info,
    /// Every retry, and the Ingress access log.
    Debug,
    /// Everything.
    Trace,
}

/// The format of log lines.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum LogFormat {
    /// The time, level, module, message and fields.
    #[default]
    Text,
    /// One object a line, with ts, level, target, msg and the fields.
    Json,
}

impl LogLevel {
    /// Returns the level's name, as in `--log-level`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}

impl LogFlags {
    /// Returns the flags with which this process's log was set up, if this crate did that.
    pub fn active() -> Option<Self> {
        ACTIVE.get().copied()
    }

    /// Records these flags as the process's, unless it has some. Returns those in effect.
    pub(crate) fn activate(self) -> Self {
        *ACTIVE.get_or_init(|| self)
    }

    /// Takes the flags that are not set from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            log_level: self.log_level.or(other.log_level),
            log_format: self.log_format.or(other.log_format),
        }
    }

    /// Returns the arguments that give a control plane component the same level and format.
    pub fn arguments_for(self, component: &str) -> Vec<String> {
        let is_etcd = component == "etcd";
        let mut arguments = Vec::new();

        if let Some(level) = self.log_level {
            // etcd's most verbose level is `debug`.
            let level = if is_etcd && level == LogLevel::Trace { LogLevel::Debug } else { level };
            arguments.push(format!("--log-level={}", level.as_str()));
        }
        if self.is_json() {
            let flag = if is_etcd { "--log-format=json" } else { "--logging-format=json" };
            arguments.push(flag.to_owned());
        }
        arguments
    }

    pub(crate) fn is_json(self) -> bool {
        self.log_format == Some(LogFormat::Json)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn static_pods_get_only_explicit_log_flags_in_their_own_spelling() {
        let flags = LogFlags { log_level: Some(LogLevel::Trace), log_format: Some(LogFormat::Json) };
        assert_eq!(flags.arguments_for("etcd"), ["--log-level=debug", "--log-format=json"]);
        assert_eq!(flags.arguments_for("kube-scheduler"), ["--log-level=trace", "--logging-format=json"]);
        assert!(LogFlags::default().arguments_for("etcd").is_empty());
    }
}
