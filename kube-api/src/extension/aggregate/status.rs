//! The condition `Available`.

use kube_api_kinds::apply::Live;
use kube_api_kinds::kinds::Part;
use kube_api_schema::error::Result;
use kube_api_schema::object::{field_mut, text};
use kube_api_storage::user::User;
use serde_json::{Value, json};

use super::{GROUP, PLURAL};
use crate::registry::own_options;
use crate::registry::{Registry, Subject};

/// What is said about an API that this server answers itself.
pub(super) const LOCAL: &str = "Local APIServices are always available";

/// Writes status, reason and message of the condition; the others stay.
pub(super) async fn write(registry: &Registry, name: &str, says: [&str; 3]) -> Result<()> {
    let mut subject = Subject::new(&registry.kind(GROUP, "v1", PLURAL)?, "", name, User::server());
    subject.subresource = "status".to_owned();
    let now = registry.config.clock.rfc3339();
    let make = |live: &Live| {
        let mut object = live.object.clone();
        settle(&mut object, says, &now);
        Ok(object.into())
    };
    registry.change(&subject, Part::Status, &own_options()?, make).await.map(drop)
}

/// The condition changes in its place, and keeps its time unless the status is another one.
fn settle(object: &mut Value, [status, reason, message]: [&str; 3], now: &str) {
    let conditions = field_mut(object, "status").entry("conditions").or_insert_with(|| json!([]));
    let Value::Array(conditions) = conditions else { return };
    let known = conditions.iter_mut().find(|known| known["type"] == "Available");
    let since = match &known {
        Some(known) if known["status"] == status => text(known, "/lastTransitionTime").to_owned(),
        _ => now.to_owned(),
    };
    let condition = json!({
        "type": "Available", "status": status, "lastTransitionTime": since, "reason": reason, "message": message,
    });
    match known {
        Some(known) => *known = condition,
        None => conditions.push(condition),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_has_the_time_of_its_last_change() {
        let mut object = json!({"status": {"conditions": [{"type": "Other"}]}});
        for (says, now, since) in
            [(["False", "A", "a"], "1", "1"), (["False", "B", "b"], "2", "1"), (["True", "C", "c"], "3", "3")]
        {
            settle(&mut object, says, now);
            let condition = &object["status"]["conditions"][1];
            let [status, reason, message] = says;
            let expected = json!({
                "type": "Available", "status": status, "lastTransitionTime": since, "reason": reason, "message": message,
            });
            assert_eq!(condition, &expected);
        }
        assert_eq!(object["status"]["conditions"].as_array().unwrap().len(), 2);
    }
}
