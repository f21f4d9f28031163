//! What a stored default role or binding lacks.

use kube_api_schema::object::{field_mut, map_mut, text};
use serde::Deserialize;
use serde_json::{Value, json};

use super::PolicyRule;
use super::covers::missing;

/// What has to be done about an object.
#[derive(Debug, PartialEq)]
pub(crate) enum Change {
    /// There is none.
    Create,
    /// It lacks something, and should be this.
    Update(Value),
    /// It is bound to another role, which cannot be changed.
    Replace,
}

const PROTECTED: &str = "/metadata/annotations/rbac.authorization.kubernetes.io~1autoupdate";
const SELECTORS: &str = "/aggregationRule/clusterRoleSelectors";

/// What has to be done about a stored object for it to have all that `wanted` has. What else it has stays.
pub(crate) fn change(found: &Value, wanted: &Value) -> Option<Change> {
    if text(found, PROTECTED) == "false" {
        return None;
    }
    if found.get("roleRef") != wanted.get("roleRef") {
        return Some(Change::Replace);
    }
    let mut object = found.clone();
    for key in ["labels", "annotations"] {
        let wanted = wanted["metadata"][key].as_object().into_iter().flatten();
        let known = field_mut(field_value(&mut object, "metadata"), key);
        wanted.for_each(|(key, value)| _ = known.entry(key).or_insert_with(|| value.clone()));
    }
    if wanted.get("roleRef").is_some() {
        complete(&mut object, "subjects", items(&wanted["subjects"]));
    } else if let Some(selectors) = wanted.pointer(SELECTORS) {
        // The rules of such a role are the sum of others'.
        complete(field_value(&mut object, "aggregationRule"), "clusterRoleSelectors", items(selectors));
    } else {
        map_mut(&mut object).remove("aggregationRule");
        let lacking = missing(&rules(found), &rules(wanted)).unwrap_or_default();
        complete(&mut object, "rules", lacking.iter().map(|rule| json!(rule)));
    }
    (object != *found).then_some(Change::Update(object))
}

fn field_value<'v>(object: &'v mut Value, key: &str) -> &'v mut Value {
    map_mut(object).entry(key).or_insert(Value::Null)
}

fn items(list: &Value) -> impl Iterator<Item = Value> {
    list.as_array().into_iter().flatten().cloned()
}

/// Adds to a list what it does not have.
fn complete(object: &mut Value, key: &str, wanted: impl Iterator<Item = Value>) {
    let known = object.get(key).and_then(Value::as_array).cloned().unwrap_or_default();
    let lacking: Vec<Value> = wanted.filter(|item| !known.contains(item)).collect();
    if !lacking.is_empty() {
        map_mut(object).insert(key.to_owned(), [known, lacking].concat().into());
    }
}

fn rules(role: &Value) -> Vec<PolicyRule> {
    Option::deserialize(&role["rules"]).ok().flatten().unwrap_or_default()
}
