//! What has to be done about the stored objects.

use kube_api_schema::object::{field_mut, map_mut, meta, meta_mut, text};
use kube_api_schema::pointer::Reach;
use serde_json::{Value, json};

use super::defaults::{Default, defaults};
use super::{GROUP, LEVELS, SCHEMAS};
use crate::catalog::view::{KindName, Objects};

const AUTO_UPDATE: &str = "apf.kubernetes.io/autoupdate-spec";

/// Something that has to be written.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Due {
    pub(crate) kind: KindName,
    pub(crate) name: String,
    pub(crate) change: Change,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Change {
    /// The object is missing.
    Create(Value),
    /// It should be this.
    Replace(Value),
    /// Whether the level of a schema is there has to be said in this condition, which has no time yet.
    Condition(Value),
}

pub(crate) fn due(objects: &Objects) -> Vec<Due> {
    let find =
        |kind: KindName, name: &str| objects.of(kind.0, kind.1).find(|object| meta(object, "name") == name);
    let kept = defaults().into_iter().filter_map(|wanted| {
        let change = match find(wanted.kind, wanted.name) {
            None => Change::Create(wanted.object),
            Some(found) => Change::Replace(revised(found, &wanted)?),
        };
        Some(Due { kind: wanted.kind, name: wanted.name.to_owned(), change })
    });
    let conditions = objects.of(GROUP, SCHEMAS.1).filter_map(|schema| {
        let level = text(schema, "/spec/priorityLevelConfiguration/name");
        let change = Change::Condition(condition(schema, level, find(LEVELS, level).is_some())?);
        Some(Due { kind: SCHEMAS, name: meta(schema, "name").to_owned(), change })
    });
    kept.chain(conditions).collect()
}

/// What a stored object should be, if it is something else. Who does not want theirs to be kept as upstream has it says so in an
/// annotation, or by changing it.
fn revised(found: &Value, wanted: &Default) -> Option<Value> {
    let said = found.at("/metadata/annotations").and_then(|annotations| annotations.get(AUTO_UPDATE));
    let said = said.and_then(Value::as_str).and_then(|said| said.parse::<bool>().ok());
    let is_untouched = || found.at("/metadata/generation").is_some_and(|generation| *generation == 1);
    let updates = wanted.is_mandatory || said.unwrap_or_else(is_untouched);
    let mut spec = wanted.object["spec"].clone();
    if let Some(exempt) =
        found.at("/spec/exempt").filter(|_| wanted.kind == LEVELS && wanted.name == "exempt")
    {
        // How much it has is for administrators to say.
        spec["exempt"] = exempt.clone();
    }
    let differs = updates && found.get("spec") != Some(&spec);
    if !differs && said == Some(updates) {
        return None;
    }
    let mut object = found.clone();
    if differs {
        map_mut(&mut object).insert("spec".to_owned(), spec);
    }
    let metadata = meta_mut(&mut object)?.entry("annotations").or_insert_with(|| json!({}));
    map_mut(metadata).insert(AUTO_UPDATE.to_owned(), updates.to_string().into());
    Some(object)
}

/// The condition that a schema lacks.
fn condition(schema: &Value, level: &str, exists: bool) -> Option<Value> {
    let (status, reason, end) = match exists {
        true => ("False", "Found", "and it exists"),
        false => ("True", "NotFound", "but there is no such object"),
    };
    let message =
        format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?} {end}");
    let wanted = json!({"type": "Dangling", "status": status, "reason": reason, "message": message});
    let known = schema.at("/status/conditions").and_then(Value::as_array).into_iter().flatten();
    let mut known = known.filter(|condition| condition["type"] == "Dangling");
    let same = |found: &Value| ["status", "reason", "message"].iter().all(|key| found[key] == wanted[key]);
    (!known.next().is_some_and(same)).then_some(wanted)
}

/// A schema with this condition in the place of an older one.
pub(crate) fn with_condition(mut schema: Value, condition: &Value, now: &str) -> Value {
    let mut condition = condition.clone();
    condition["lastTransitionTime"] = now.into();
    let conditions = field_mut(&mut schema, "status").entry("conditions").or_insert_with(|| json!([]));
    match conditions.as_array_mut() {
        Some(list) => {
            list.retain(|known| known["type"] != "Dangling");
            list.push(condition);
        }
        None => *conditions = json!([condition]),
    }
    schema
}
