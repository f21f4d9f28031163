//! Updates the `Available` condition of an `APIService`.

use std::borrow::Cow;

use kube_api_http::user::User;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::error::Result;
use kube_api_schema::object::{field_mut, text};
use serde_json::{Value, json};

use super::{GROUP, PLURAL};
use crate::registry::{Registry, ResourceRequestContext, server_write_options};

/// The condition message for a locally served API.
pub(super) const LOCAL_MESSAGE: &str = "Local APIServices are always available";

/// The `Available` condition of an `APIService`, without its `lastTransitionTime`.
#[derive(Debug)]
pub(super) struct AvailableCondition {
    pub(super) status: ConditionStatus,
    pub(super) reason: &'static str,
    pub(super) message: Cow<'static, str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConditionStatus {
    True,
    False,
    Unknown,
}

impl ConditionStatus {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

impl AvailableCondition {
    /// The condition of a locally served API.
    pub(super) const LOCAL: Self =
        Self { status: ConditionStatus::True, reason: "Local", message: Cow::Borrowed(LOCAL_MESSAGE) };
    /// The condition of a healthy API behind a Service.
    pub(super) const PASSED: Self =
        Self { status: ConditionStatus::True, reason: "Passed", message: Cow::Borrowed("all checks passed") };

    pub(super) fn unavailable(reason: &'static str, message: String) -> Self {
        Self { status: ConditionStatus::False, reason, message: message.into() }
    }

    pub(super) fn unknown(reason: &'static str, message: String) -> Self {
        Self { status: ConditionStatus::Unknown, reason, message: message.into() }
    }

    pub(super) fn is_available(&self) -> bool {
        self.status == ConditionStatus::True
    }
}

/// Writes the `Available` condition. Other conditions are unchanged.
pub(super) async fn write(registry: &Registry, name: &str, condition: &AvailableCondition) -> Result<()> {
    let kind = registry.kind(GROUP, "v1", PLURAL)?;
    let mut subject = ResourceRequestContext::new(&kind, "", name, User::server());
    subject.subresource = "status".to_owned();
    let now = registry.config.clock.rfc3339();
    let options = server_write_options()?;

    registry
        .guaranteed_update(&subject, ResourceOrSubresource::Status, &options, |live: &LiveObject| {
            let mut object = live.object.clone();
            set_available_condition(&mut object, condition, &now);
            Ok(object.into())
        })
        .await?;
    Ok(())
}

/// Updates the `Available` condition in place. `lastTransitionTime` changes only if the status does.
fn set_available_condition(object: &mut Value, condition: &AvailableCondition, now: &str) {
    let conditions = field_mut(object, "status").entry("conditions").or_insert_with(|| json!([]));
    let Value::Array(conditions) = conditions else { return };
    let existing = conditions.iter_mut().find(|existing| existing["type"] == "Available");

    let status = condition.status.as_str();
    let since = match &existing {
        Some(existing) if existing["status"] == status => text(existing, "/lastTransitionTime"),
        _ => now,
    };
    let updated = json!({
        "type": "Available",
        "status": status,
        "lastTransitionTime": since,
        "reason": condition.reason,
        "message": condition.message,
    });

    match existing {
        Some(existing) => *existing = updated,
        None => conditions.push(updated),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn available_condition_keeps_transition_time_until_status_changes() {
        let mut object = json!({"status": {"conditions": [{"type": "Other"}]}});
        for (given, fields, now, since) in [
            (ConditionStatus::False, ["False", "A", "a"], "1", "1"),
            (ConditionStatus::False, ["False", "B", "b"], "2", "1"),
            (ConditionStatus::True, ["True", "C", "c"], "3", "3"),
        ] {
            let [status, reason, message] = fields;
            let available = AvailableCondition { status: given, reason, message: message.into() };
            set_available_condition(&mut object, &available, now);
            let condition = &object["status"]["conditions"][1];
            let expected = json!({
                "type": "Available", "status": status, "lastTransitionTime": since, "reason": reason, "message": message,
            });
            assert_eq!(condition, &expected);
        }
        assert_eq!(object["status"]["conditions"].as_array().unwrap().len(), 2);
    }
}
