//! Computes the writes that reconcile stored FlowSchemas and priority levels.

use kube_api_schema::object::{field_mut, list, map_mut, meta, meta_mut, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::defaults::{BootstrapFlowObject, defaults};
use super::{LEVELS, SCHEMAS};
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

/// Returns the writes that bring the default objects and the `Dangling` conditions up to date.
pub(crate) fn pending_writes(objects: &WatchedObjects) -> Vec<PendingFlowWrite> {
    let mut writes = Vec::new();
    for desired in defaults() {
        let change = match find_stored(objects, desired.kind, desired.name) {
            None => FlowObjectChange::Create(desired.object),
            Some(stored) => {
                let Some(updated) = updated_default(stored, &desired) else { continue };
                FlowObjectChange::Replace(updated)
            }
        };
        writes.push(PendingFlowWrite { kind: desired.kind, name: desired.name.to_owned(), change });
    }

    let (group, plural) = SCHEMAS;
    for schema in objects.list(group, plural) {
        let condition = dangling_condition(objects, schema);
        if !has_condition(schema, &condition) {
            let name = meta(schema, "name").to_owned();
            writes.push(PendingFlowWrite {
                kind: SCHEMAS,
                name,
                change: FlowObjectChange::Condition(condition),
            });
        }
    }
    writes
}

pub(super) fn find_stored<'o>(
    objects: &'o WatchedObjects,
    kind: StaticGroupResource,
    name: &str,
) -> Option<&'o Value> {
    let (group, plural) = kind;
    objects.list(group, plural).find(|object| meta(object, "name") == name)
}

/// Returns the updated object if a stored default FlowSchema or priority level is out of date.
fn updated_default(stored: &Value, desired: &BootstrapFlowObject) -> Option<Value> {
    // Users opt out of updates with the annotation or, if it is absent or invalid, by editing the object.
    let annotation = match stored["metadata"]["annotations"][AUTO_UPDATE].as_str() {
        Some("true") => Some(true),
        Some("false") => Some(false),
        _ => None,
    };
    let is_unedited = stored["metadata"]["generation"] == 1;
    let auto_update = desired.is_mandatory || annotation.unwrap_or(is_unedited);

    // Administrators may configure the shares of the exempt level.
    let mut spec = desired.object["spec"].clone();
    if desired.kind == LEVELS
        && desired.name == "exempt"
        && let Some(exempt) = stored.at("/spec/exempt")
    {
        spec["exempt"] = exempt.clone();
    }

    let replaces_spec = auto_update && stored.get("spec") != Some(&spec);
    if !replaces_spec && annotation == Some(auto_update) {
        return None;
    }

    let mut object = stored.clone();
    if replaces_spec {
        map_mut(&mut object).insert("spec".to_owned(), spec);
    }
    let annotations = meta_mut(&mut object)?.entry("annotations").or_insert_with(|| json!({}));
    map_mut(annotations).insert(AUTO_UPDATE.to_owned(), auto_update.to_string().into());
    Some(object)
}

/// Returns the `Dangling` condition that a FlowSchema should have.
fn dangling_condition(objects: &WatchedObjects, schema: &Value) -> Value {
    let level = text(schema, "/spec/priorityLevelConfiguration/name");
    let reference =
        format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?}");

    if find_stored(objects, LEVELS, level).is_some() {
        let message = format!("{reference} and it exists");
        json!({"type": "Dangling", "status": "False", "reason": "Found", "message": message})
    } else {
        let message = format!("{reference} but there is no such object");
        json!({"type": "Dangling", "status": "True", "reason": "NotFound", "message": message})
    }
}

/// Whether a FlowSchema has the `desired` condition, with any `lastTransitionTime`.
fn has_condition(schema: &Value, desired: &Value) -> bool {
    let stored = list(schema, "/status/conditions").iter().find(|stored| stored["type"] == desired["type"]);
    stored.is_some_and(|stored| ["status", "reason", "message"].iter().all(|key| stored[key] == desired[key]))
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
