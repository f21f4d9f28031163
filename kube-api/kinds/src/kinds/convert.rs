//! Versions of one kind that share their stored objects.

pub(super) mod autoscaler;

use serde_json::{Map, Value};

use super::{Kind, rows};

/// Fields of `events.k8s.io/v1` and what core `v1` calls them.
const EVENT_FIELDS: [(&str, &str); 6] = [
    ("regarding", "involvedObject"),
    ("note", "message"),
    ("deprecatedCount", "count"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedSource", "source"),
];

/// How a kind is rewritten between one of its versions and the one that objects are stored in.
#[derive(Clone, Copy)]
pub(super) struct Versions {
    pub(super) to_storage: fn(&mut Value),
    pub(super) from_storage: fn(&mut Value),
}

/// Versions that differ by their names alone.
pub(super) const SAME: Versions = Versions { to_storage: |_| {}, from_storage: |_| {} };

/// Those of a built-in kind; `None`: there is one, or they are the same.
pub(super) fn versions(group: &str, kind: &str) -> Option<Versions> {
    Some(match (group, kind) {
        ("events.k8s.io", "Event") => {
            Versions { to_storage: |o| rename_event(o, true), from_storage: |o| rename_event(o, false) }
        }
        ("autoscaling", "HorizontalPodAutoscaler") => {
            Versions { to_storage: autoscaler::to_v2, from_storage: autoscaler::to_v1 }
        }
        _ => return None,
    })
}

/// Rewrites an object of `kind`'s version into the one it is stored in.
pub(super) fn to_storage(kind: &Kind, object: &mut Value) {
    kind.strategy.write_stored(object);
    let stored = &kind.storage;
    set_version(object, kind.stored_version());
    // What one version leaves out when it is zero, another may write.
    if let Some(schema) = rows::definition(kind.level(), &stored.group, &stored.version, &kind.kind) {
        schema.mend(object);
    }
}

/// Rewrites a stored object into `kind`'s version.
pub(super) fn from_storage(kind: &Kind, object: &mut Value) {
    kind.strategy.read_stored(object);
    set_version(object, kind.api_version());
    kind.schema.mend(object);
}

fn set_version(object: &mut Value, version: String) {
    if let Value::Object(map) = object {
        map.insert("apiVersion".to_owned(), version.into());
    }
}

fn rename_event(event: &mut Value, to_storage: bool) {
    let Value::Object(map) = event else { return };
    for (events, core) in EVENT_FIELDS {
        let (from, to) = if to_storage { (events, core) } else { (core, events) };
        rename(map, from, to);
    }
    let (from, to) = if to_storage {
        ("reportingController", "reportingComponent")
    } else {
        ("reportingComponent", "reportingController")
    };
    rename(map, from, to);
    if let Some(Value::Object(series)) = map.get_mut("series") {
        series.retain(|key, _| matches!(key.as_str(), "count" | "lastObservedTime"));
    }
}

fn rename(map: &mut Map<String, Value>, from: &str, to: &str) {
    if let Some(value) = map.remove(from) {
        map.insert(to.to_owned(), value);
    }
}
