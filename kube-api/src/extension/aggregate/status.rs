//! Updates the `Available` condition of an `APIService`.

use kube_api_http::user::User;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::error::Result;
use kube_api_schema::object::{field_mut, text};
use serde_json::{Value, json};

use super::{GROUP, PLURAL};
use crate::registry::server_write_options;
use crate::registry::{Registry, ResourceRequestContext};

/// The condition message for a locally served API.
pub(super) const LOCAL_MESSAGE: &str = "Local APIServices are always available";

/// Writes the status, reason and message of the `Available` condition. Other conditions are unchanged.
pub(super) async fn write(registry: &Registry, name: &str, fields: [&str; 3]) -> Result<()> {
    let mut subject =
        ResourceRequestContext::new(&registry.kind(GROUP, "v1", PLURAL)?, "", name, User::server());
    subject.subresource = "status".to_owned();
    let now = registry.config.clock.rfc3339();
    let make = |live: &LiveObject| {
        let mut object = live.object.clone();
        set_available_condition(&mut object, fields, &now);
        Ok(object.into())
    };
    registry
        .guaranteed_update(&subject, ResourceOrSubresource::Status, &server_write_options()?, make)
        .await
        .map(drop)
}

/// Updates the `Available` condition in place. `lastTransitionTime` changes only if the status does.
fn set_available_condition(object: &mut Value, [status, reason, message]: [&str; 3], now: &str) {
    let conditions = field_mut(object, "status").entry("conditions").or_insert_with(|| json!([]));
    let Value::Array(conditions) = conditions else { return };
    let existing = conditions.iter_mut().find(|existing| existing["type"] == "Available");
    let since = match &existing {
        Some(existing) if existing["status"] == status => text(existing, "/lastTransitionTime").to_owned(),
        _ => now.to_owned(),
    };
    let condition = json!({
        "type": "Available", "status": status, "lastTransitionTime": since, "reason": reason, "message": message,
    });
    match existing {
        Some(existing) => *existing = condition,
        None => conditions.push(condition),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn available_condition_keeps_transition_time_until_status_changes() {
        let mut object = json!({"status": {"conditions": [{"type": "Other"}]}});
        for (fields, now, since) in
            [(["False", "A", "a"], "1", "1"), (["False", "B", "b"], "2", "1"), (["True", "C", "c"], "3", "3")]
        {
            set_available_condition(&mut object, fields, now);
            let condition = &object["status"]["conditions"][1];
            let [status, reason, message] = fields;
            let expected = json!({
                "type": "Available", "status": status, "lastTransitionTime": since, "reason": reason, "message": message,
            });
            assert_eq!(condition, &expected);
        }
        assert_eq!(object["status"]["conditions"].as_array().unwrap().len(), 2);
    }
}
