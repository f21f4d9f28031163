//! The health value, in the form in which machines exchange it.

use std::sync::OnceLock;

use jiff::Timestamp;
use kube::api::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::Reason;
use crate::host::severity::Severity;

/// The maximum length of a cause or a remedy, in characters.
const MAX_TEXT: usize = 600;
/// The maximum number of conditions that are read from another machine.
const MAX_CONDITIONS: usize = 32;

static BUILD: OnceLock<&str> = OnceLock::new();

/// Sets the text that identifies this program's build to other machines. The first call wins.
pub fn set_build(version: &'static str) {
    BUILD.get_or_init(|| version);
}

pub(crate) fn build() -> &'static str {
    BUILD.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"))
}

/// A fault of one part of a machine. `part` and `reason` are text, because a newer release may know more of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Condition {
    /// The affected part, such as `node` or `network`.
    pub part: String,
    /// How serious the fault is.
    pub severity: Severity,
    /// The name of the fault, such as `BackupFailed`.
    pub reason: String,
    /// A description of what went wrong.
    pub cause: String,
    /// Advice for the operator.
    pub remedy: String,
    /// When the machine's process first saw the fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
}

impl Reason {
    /// Returns the condition with this reason.
    pub(crate) fn because(self, cause: impl AsRef<str>) -> Condition {
        let row = self.row();
        Condition {
            part: row.part.name().to_owned(),
            severity: row.severity,
            reason: row.name.to_owned(),
            cause: printable(cause.as_ref()),
            remedy: row.remedy.to_owned(),
            since: None,
        }
    }

    /// Returns one condition for all `causes`, or `None` if there are none.
    pub(crate) fn because_of_any(self, causes: impl IntoIterator<Item = String>) -> Option<Condition> {
        let causes: Vec<_> = causes.into_iter().collect();
        if causes.is_empty() {
            return None;
        }
        Some(self.because(causes.join("; ")))
    }
}

impl Condition {
    pub(crate) fn is(&self, reason: Reason) -> bool {
        self.reason == reason.row().name
    }

    /// Returns the cause and the remedy on one line.
    pub(crate) fn message(&self) -> String {
        format!("{}; remedy: {}", self.cause, self.remedy)
    }
}

/// The health of one machine. It has at most one condition per reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MachineHealth {
    /// The build of the machine's program.
    pub build: String,
    /// The current faults. Empty if there are none.
    pub conditions: Vec<Condition>,
}

impl MachineHealth {
    /// The Node annotation that holds the value as JSON.
    pub(crate) const ANNOTATION: &str = "cluster.local/health";

    /// Returns the health that a machine has published on its Node, if that is present and valid.
    pub(crate) fn of_node(node: &ObjectMeta) -> Option<Self> {
        let json = node.annotations.as_ref()?.get(Self::ANNOTATION)?;
        Self::parse(json.as_bytes())
    }

    /// Parses a value that another machine wrote, and makes it safe to print.
    pub(crate) fn parse(json: &[u8]) -> Option<Self> {
        let Self { build, mut conditions } = serde_json::from_slice(json).ok()?;
        conditions.truncate(MAX_CONDITIONS);
        for Condition { part, reason, cause, remedy, .. } in &mut conditions {
            for text in [part, reason, cause, remedy] {
                *text = printable(text);
            }
        }
        Some(Self { build: printable(&build), conditions })
    }
}

/// Shortens a text to one bounded line without control characters.
pub(crate) fn printable(text: &str) -> String {
    text.chars().take(MAX_TEXT).map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn health_of_other_machine_is_bounded_and_printable() {
        let condition = json!({"part": "new", "severity": "error", "reason": "New", "later": 1,
            "cause": "a\u{1b}[2J\nb", "remedy": "r".repeat(9000)});
        let json = json!({"build": "9", "conditions": vec![condition; 100]}).to_string();
        let MachineHealth { conditions, .. } = MachineHealth::parse(json.as_bytes()).unwrap();
        assert_eq!((conditions.len(), conditions[0].remedy.len()), (MAX_CONDITIONS, MAX_TEXT));
        assert_eq!(conditions[0].cause, "a [2J b");
    }
}
