//! The severity of a failed check or a health condition.

use serde::{Deserialize, Serialize};

/// The severity of a health condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Severity {
    /// Something needs attention, but everything works.
    Warning,
    /// Something does not work, or will stop working without an operator.
    Error,
}

impl Severity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}
