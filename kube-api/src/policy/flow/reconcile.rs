//! Computes the writes that reconcile stored FlowSchemas and priority levels.

use kube_api_schema::object::{field_mut, map_mut, meta, meta_mut, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::defaults::{BootstrapFlowObject, defaults};
use super::{GROUP, LEVELS, SCHEMAS};
use crate::catalog::view::{StaticGroupResource, WatchedObjects};

const AUTO_UPDATE: &str = "apf.kubernetes.io/autoupdate-spec";

/// A pending write to a FlowSchema or PriorityLevelConfiguration.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PendingFlowWrite {
    pub(crate) kind: StaticGroupResource,
    pub(crate) name: String,
    pub(crate) change: FlowObjectChange,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum FlowObjectChange {
    /// Creates a missing default object.
    Create(Value),
    /// Replaces the stored object with this value.
    Replace(Value),
    /// Sets the FlowSchema's `Dangling` condition to this value, which has no `lastTransitionTime` yet.
    Condition(Value),
}

pub(crate) fn pending_writes(objects: &WatchedObjects) -> Vec<PendingFlowWrite> {
    let find = |kind: StaticGroupResource, name: &str| {
        objects.list(kind.0, kind.1).find(|object| meta(object, "name") == name)
    };
    let default_writes = defaults().into_iter().filter_map(|desired| {
        let change = match find(desired.kind, desired.name) {
            None => FlowObjectChange::Create(desired.object),
            Some(stored) => FlowObjectChange::Replace(updated_default(stored, &desired)?),
        };
        Some(PendingFlowWrite { kind: desired.kind, name: desired.name.to_owned(), change })
    });
    let conditions = objects.list(GROUP, SCHEMAS.1).filter_map(|schema| {
        let level = text(schema, "/spec/priorityLevelConfiguration/name");
        let change =
            FlowObjectChange::Condition(dangling_condition(schema, level, find(LEVELS, level).is_some())?);
        Some(PendingFlowWrite { kind: SCHEMAS, name: meta(schema, "name").to_owned(), change })
    });
    default_writes.chain(conditions).collect()
}

/// Returns the updated object if a stored default FlowSchema or priority level is out of date. Users opt out
/// of updates with the `autoupdate-spec` annotation or, if it is absent, by editing the object.
fn updated_default(stored: &Value, desired: &BootstrapFlowObject) -> Option<Value> {
    let annotation = stored.at("/metadata/annotations").and_then(|annotations| annotations.get(AUTO_UPDATE));
    let annotation =
        annotation.and_then(Value::as_str).and_then(|annotation| annotation.parse::<bool>().ok());
    let is_untouched = || stored.at("/metadata/generation").is_some_and(|generation| *generation == 1);
    let auto_update = desired.is_mandatory || annotation.unwrap_or_else(is_untouched);
    let mut spec = desired.object["spec"].clone();
    if let Some(exempt) =
        stored.at("/spec/exempt").filter(|_| desired.kind == LEVELS && desired.name == "exempt")
    {
        // Administrators may configure the shares of the exempt level.
        spec["exempt"] = exempt.clone();
    }
    let differs = auto_update && stored.get("spec") != Some(&spec);
    if !differs && annotation == Some(auto_update) {
        return None;
    }
    let mut object = stored.clone();
    if differs {
        map_mut(&mut object).insert("spec".to_owned(), spec);
    }
    let metadata = meta_mut(&mut object)?.entry("annotations").or_insert_with(|| json!({}));
    map_mut(metadata).insert(AUTO_UPDATE.to_owned(), auto_update.to_string().into());
    Some(object)
}

/// Returns the `Dangling` condition for a FlowSchema, or `None` if it is up to date.
fn dangling_condition(schema: &Value, level: &str, exists: bool) -> Option<Value> {
    let (status, reason, end) = match exists {
        true => ("False", "Found", "and it exists"),
        false => ("True", "NotFound", "but there is no such object"),
    };
    let message =
        format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?} {end}");
    let desired = json!({"type": "Dangling", "status": status, "reason": reason, "message": message});
    let existing = schema.at("/status/conditions").and_then(Value::as_array).into_iter().flatten();
    let mut existing = existing.filter(|condition| condition["type"] == "Dangling");
    let same = |stored: &Value| ["status", "reason", "message"].iter().all(|key| stored[key] == desired[key]);
    (!existing.next().is_some_and(same)).then_some(desired)
}

/// Returns the FlowSchema with its `Dangling` condition replaced.
pub(crate) fn with_dangling_condition(mut schema: Value, condition: &Value, now: &str) -> Value {
    let mut condition = condition.clone();
    condition["lastTransitionTime"] = now.into();
    let conditions = field_mut(&mut schema, "status").entry("conditions").or_insert_with(|| json!([]));
    match conditions.as_array_mut() {
        Some(list) => {
            list.retain(|existing| existing["type"] != "Dangling");
            list.push(condition);
        }
        None => *conditions = json!([condition]),
    }
    schema
}
