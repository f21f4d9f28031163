//! Reconciles stored bootstrap roles and bindings with their defaults.

use kube_api_schema::object::{field_mut, map_mut, text};
use serde_json::{Value, json};

use super::covers::uncovered_rules;
use super::rule::{PolicyRule, list};

const AUTOUPDATE_ANNOTATION: &str = "/metadata/annotations/rbac.authorization.kubernetes.io~1autoupdate";
const SELECTORS: &str = "/aggregationRule/clusterRoleSelectors";

/// The write needed to reconcile a bootstrap role or binding.
#[derive(Debug, PartialEq)]
pub(crate) enum RbacReconcileAction {
    /// The object does not exist.
    Create,
    /// The stored role or binding lacks some defaults and must be updated to this value.
    Update(Value),
    /// The binding has a different `roleRef`, which is immutable, so it must be recreated.
    Replace,
}

/// Returns the write that adds everything in `desired` to a stored object. Extra rules, subjects and metadata
/// are kept.
pub(crate) fn reconcile_action(stored: &Value, desired: &Value) -> Option<RbacReconcileAction> {
    if text(stored, AUTOUPDATE_ANNOTATION) == "false" {
        return None;
    }
    if stored.get("roleRef") != desired.get("roleRef") {
        return Some(RbacReconcileAction::Replace);
    }

    let mut object = stored.clone();
    for field in ["labels", "annotations"] {
        let existing = field_mut(field_value(&mut object, "metadata"), field);
        let Some(defaults) = desired["metadata"][field].as_object() else { continue };
        for (key, value) in defaults {
            existing.entry(key).or_insert_with(|| value.clone());
        }
    }

    if desired.get("roleRef").is_some() {
        append_missing(&mut object, "subjects", items(&desired["subjects"]));
    } else if let Some(selectors) = desired.pointer(SELECTORS) {
        // The rules of an aggregated role are computed from other roles.
        append_missing(field_value(&mut object, "aggregationRule"), "clusterRoleSelectors", items(selectors));
    } else {
        map_mut(&mut object).remove("aggregationRule");
        // The bootstrap roles are far too small to exceed the limit on rule combinations.
        let absent = uncovered_rules(&rules(stored), &rules(desired)).unwrap_or_default();
        append_missing(&mut object, "rules", absent.iter().map(|rule| json!(rule)));
    }

    if object == *stored {
        return None;
    }
    Some(RbacReconcileAction::Update(object))
}

fn field_value<'v>(object: &'v mut Value, key: &str) -> &'v mut Value {
    map_mut(object).entry(key).or_insert(Value::Null)
}

fn items(list: &Value) -> impl Iterator<Item = Value> {
    list.as_array().into_iter().flatten().cloned()
}

/// Appends the missing items to the list at `key`.
fn append_missing(object: &mut Value, key: &str, desired: impl Iterator<Item = Value>) {
    let existing = object.get(key).and_then(Value::as_array).cloned().unwrap_or_default();
    let absent: Vec<Value> = desired.filter(|item| !existing.contains(item)).collect();
    if !absent.is_empty() {
        map_mut(object).insert(key.to_owned(), [existing, absent].concat().into());
    }
}

/// Returns a role's rules. Undecodable rules count as none, because the RBAC index grants nothing for them either.
fn rules(role: &Value) -> Vec<PolicyRule> {
    list(&role["rules"]).unwrap_or_default()
}
