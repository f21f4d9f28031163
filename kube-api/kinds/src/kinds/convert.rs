//! Converts between the API versions of a built-in kind that share storage.

pub(super) mod autoscaler;

use serde_json::{Map, Value};

use super::{Kind, builtin_kinds};

/// The fields of an `events.k8s.io/v1` Event, each with its name in core `v1`.
const EVENT_FIELDS: [(&str, &str); 7] = [
    ("reportingController", "reportingComponent"),
    ("regarding", "involvedObject"),
    ("note", "message"),
    ("deprecatedCount", "count"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedSource", "source"),
];

/// The conversion functions between one version of a kind and its storage version.
#[derive(Clone, Copy)]
pub(super) struct VersionConversion {
    pub(super) to_storage: fn(&mut Value),
    pub(super) from_storage: fn(&mut Value),
}

/// The conversion for versions that differ only in their `apiVersion`.
pub(super) const IDENTITY_CONVERSION: VersionConversion =
    VersionConversion { to_storage: |_| {}, from_storage: |_| {} };

/// Returns the conversion functions of a built-in kind; `None` if it has one version or its versions are identical.
pub(super) fn builtin_conversion(group: &str, kind: &str) -> Option<VersionConversion> {
    Some(match (group, kind) {
        ("events.k8s.io", "Event") => {
            VersionConversion { to_storage: event_to_core, from_storage: event_from_core }
        }
        ("autoscaling", "HorizontalPodAutoscaler") => {
            VersionConversion { to_storage: autoscaler::to_v2, from_storage: autoscaler::to_v1 }
        }
        _ => return None,
    })
}

/// Converts an object from `kind`'s version to the storage version.
pub(super) fn to_storage(kind: &Kind, object: &mut Value) {
    kind.rules.write_stored(object);
    let stored = &kind.storage;
    set_version(object, kind.storage_api_version());
    // A field's zero value may be omitted in one API version but always serialized in another.
    if let Some(schema) =
        builtin_kinds::builtin_schema(kind.level(), &stored.group, &stored.version, &kind.kind)
    {
        schema.coerce(object);
    }
}

/// Converts a stored object to `kind`'s version.
pub(super) fn from_storage(kind: &Kind, object: &mut Value) {
    kind.rules.read_stored(object);
    set_version(object, kind.api_version());
    kind.schema.coerce(object);
}

fn set_version(object: &mut Value, version: String) {
    if let Value::Object(map) = object {
        map.insert("apiVersion".to_owned(), version.into());
    }
}

fn event_to_core(event: &mut Value) {
    let Value::Object(event) = event else { return };
    for (name, core_name) in EVENT_FIELDS {
        rename(event, name, core_name);
    }
    prune_series(event);
}

fn event_from_core(event: &mut Value) {
    let Value::Object(event) = event else { return };
    for (name, core_name) in EVENT_FIELDS {
        rename(event, core_name, name);
    }
    prune_series(event);
}

/// Keeps only the fields of an Event's `series` that both versions have.
fn prune_series(event: &mut Map<String, Value>) {
    if let Some(Value::Object(series)) = event.get_mut("series") {
        series.retain(|key, _| matches!(key.as_str(), "count" | "lastObservedTime"));
    }
}

fn rename(map: &mut Map<String, Value>, from: &str, to: &str) {
    if let Some(value) = map.remove(from) {
        map.insert(to.to_owned(), value);
    }
}
