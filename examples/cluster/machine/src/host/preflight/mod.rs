//! Checks that the host can run pods, for startup and `cluster doctor`.

pub(crate) mod disk;
pub(crate) mod kernel;
pub(crate) mod runtime;

use super::severity::Severity;

/// One result of a preflight check.
#[derive(Debug)]
pub(crate) struct PreflightCheckResult {
    /// `None` if the check has passed.
    pub(crate) level: Option<Severity>,
    pub(crate) message: String,
    pub(crate) remedy: String,
}

impl PreflightCheckResult {
    pub(crate) fn ok(message: impl Into<String>) -> Self {
        Self { level: None, message: message.into(), remedy: String::new() }
    }

    pub(crate) fn warning(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { level: Some(Severity::Warning), message: message.into(), remedy: remedy.into() }
    }

    pub(crate) fn failure(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { level: Some(Severity::Error), ..Self::warning(message, remedy) }
    }

    /// Returns the failed checks and warnings in `problems`, or a single OK result if there are none.
    pub(crate) fn problems_or_ok(
        problems: impl IntoIterator<Item = Self>,
        ok_message: impl Into<String>,
    ) -> Vec<Self> {
        let problems: Vec<_> = problems.into_iter().collect();
        if problems.is_empty() { vec![Self::ok(ok_message)] } else { problems }
    }
}
