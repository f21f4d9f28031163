//! The `validationActions` of a ValidatingAdmissionPolicyBinding.

use serde::Serialize;

/// The effect that a failed validation has on a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) enum ValidationAction {
    /// Rejects the request.
    Deny,
    /// Returns a warning to the client.
    Warn,
    /// Records the failure in the request's audit event.
    Audit,
}

impl ValidationAction {
    /// Parses an action of a binding. The binding has passed validation, which allows no other names.
    pub(super) fn parse(name: &str) -> Self {
        match name {
            "Deny" => Self::Deny,
            "Warn" => Self::Warn,
            _ => Self::Audit,
        }
    }

    /// Returns the value of the `enforcement_action` metric label.
    pub(super) fn metric_label(self) -> &'static str {
        match self {
            Self::Deny => "deny",
            Self::Warn => "warn",
            Self::Audit => "audit",
        }
    }
}
