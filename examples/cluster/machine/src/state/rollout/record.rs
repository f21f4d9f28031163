//! The cluster's current or last rollout.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::config::settings::DeclaredSettings;

/// Candidates stay out of kubeadm's ConfigMaps, which earlier releases follow at once.
pub(crate) const CONFIG_MAP: &str = "cluster-rollout";
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Rollout {
    pub(crate) id: String,
    pub(crate) change: Change,
    /// The node that requested the change.
    pub(crate) origin: String,
    /// The nodes in order. Those of one batch change together.
    pub(crate) batches: Vec<Vec<String>>,
    /// The number of batches that are done.
    pub(crate) step: usize,
    /// The nodes that take no part. They apply settings once those are committed.
    pub(crate) skipped: BTreeSet<String>,
    /// Whether a machine waits until all etcd members are reachable.
    #[serde(default)]
    pub(crate) guards_quorum: bool,
    pub(crate) phase: Phase,
    pub(crate) updated: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Change {
    /// New values of cluster-wide settings.
    Settings(DeclaredSettings),
    /// A restart into each machine's installed binary, which must be this build.
    Binary { build: String, backup: String, timeout_seconds: u32 },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Phase {
    Running,
    Complete,
    Stopped(String),
}

impl Rollout {
    pub(crate) fn is_running(&self) -> bool {
        self.phase == Phase::Running
    }

    /// Returns the nodes whose turn it is. There are none while the origin commits the settings.
    pub(crate) fn current(&self) -> &[String] {
        self.batches.get(self.step).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn done(&self) -> impl Iterator<Item = &String> {
        self.batches.iter().take(self.step).flatten()
    }

    pub(crate) fn stopped(&self, cause: impl Into<String>) -> Self {
        Self { phase: Phase::Stopped(cause.into()), ..self.clone() }
    }

    /// Stops the rollout because its origin no longer requests the settings.
    pub(crate) fn withdrawn(&self) -> Self {
        self.stopped(format!("node {} has withdrawn it", self.origin))
    }

    /// Whether the rollout was stopped by [`withdrawn`](Self::withdrawn).
    ///
    /// Only the cause's text tells. Two releases exchange this record, and the earlier one could not read another
    /// [`Phase`], so that text is a part of the stored format.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.phase == self.withdrawn().phase
    }

    pub(crate) fn has_settings_of(&self, node: &str) -> bool {
        self.origin == node && self.change.settings().is_some()
    }
}

impl fmt::Display for Rollout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.batches.iter().flatten().count();
        let progress = format!("{} of {count} machines", self.done().count());
        let current = self.current().join(", ");

        write!(f, "{}: ", self.change)?;
        match &self.phase {
            Phase::Running if current.is_empty() => write!(f, "{progress} done, committing"),
            Phase::Running => write!(f, "{progress} done, changing {current}"),
            Phase::Stopped(cause) => write!(f, "stopped after {progress}: {cause}"),
            Phase::Complete if self.skipped.is_empty() => f.write_str("complete"),
            Phase::Complete => {
                let skipped: Vec<&str> = self.skipped.iter().map(String::as_str).collect();
                write!(f, "complete, without {}", skipped.join(", "))
            }
        }
    }
}

impl Change {
    pub(crate) fn settings(&self) -> Option<&DeclaredSettings> {
        match self {
            Self::Settings(values) => Some(values),
            Self::Binary { .. } => None,
        }
    }

    pub(crate) fn sets_any(&self, names: &[&str]) -> bool {
        self.settings().is_some_and(|values| names.iter().any(|name| values.contains_key(*name)))
    }

    /// Returns the time that a machine has to restart and become healthy.
    pub(crate) fn timeout(&self) -> Duration {
        match self {
            Self::Settings(_) => SETTINGS_TIMEOUT,
            Self::Binary { timeout_seconds, .. } => Duration::from_secs((*timeout_seconds).into()),
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Settings(values) => f.write_str(&describe(values)),
            Self::Binary { build, .. } => write!(f, "upgrade to {build}"),
        }
    }
}

/// Formats settings as command-line flags.
pub(crate) fn describe(values: &DeclaredSettings) -> String {
    let flags: Vec<String> = values.iter().map(|(name, value)| format!("--{name} {value}")).collect();
    flags.join(" ")
}

pub(crate) fn new_id() -> String {
    uuid::Uuid::new_v4().to_string()
}
