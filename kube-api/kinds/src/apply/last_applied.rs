//! The annotation in which `kubectl apply` keeps what it applied, before the server knew.
//!
//! Whoever goes over to server-side apply has no conflicts with what they applied themselves, and whoever goes back finds the annotation
//! up to date. Both hold for kubectl's own name only: other managers say by theirs that they want neither.

use kube_api_schema::object::meta_mut;
use serde_json::Value;

use super::configuration::Conflict;
use super::fields::Fields;
use super::scope::Scope;
use super::typed;

const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
const MANAGER: &str = "kubectl";
/// What all annotations together may have, in bytes.
const MAX_ANNOTATIONS: usize = 256 * 1024;

fn annotation(object: &Value) -> Option<&str> {
    let text = object.get("metadata")?.get("annotations")?.get(ANNOTATION)?.as_str()?;
    (!text.is_empty()).then_some(text)
}

/// The conflicts about more than was applied by the same program earlier.
pub(super) fn remaining(
    mut conflicts: Vec<Conflict>,
    manager: &str,
    live: &Value,
    scope: &Scope,
) -> Vec<Conflict> {
    if manager == MANAGER
        && !conflicts.is_empty()
        && let Some(own) = own(live, scope)
    {
        conflicts.retain_mut(|conflict| {
            conflict.fields.subtract(&own);
            !conflict.fields.is_empty()
        });
    }
    conflicts
}

/// What was applied by the client and is still as it was.
fn own(live: &Value, scope: &Scope) -> Option<Fields> {
    let applied: Value = serde_json::from_str(annotation(live)?).ok()?;
    let is_same_version = applied.get("apiVersion") == live.get("apiVersion");
    if !is_same_version || typed::complaint(&applied, scope.definition()).is_some() {
        return None;
    }
    let mut fields = scope.owned(&applied);
    let since = scope.changes(&applied, live);
    fields.subtract(&since.set);
    fields.subtract(&since.removed);
    Some(fields)
}

/// Writes what is applied into the annotation, if there is one.
pub(super) fn renew(object: &mut Value, manager: &str, config: &Value) {
    if manager != MANAGER || annotation(object).is_none() {
        return;
    }
    let mut config = config.clone();
    if let Some(annotations) = annotations(&mut config) {
        annotations.remove(ANNOTATION);
    }
    let Some(annotations) = annotations(object) else { return };
    annotations.insert(ANNOTATION.to_owned(), format!("{config}\n").into());
    let size = |(name, text): (&String, &Value)| name.len() + text.as_str().map_or(0, str::len);
    if annotations.iter().map(size).sum::<usize>() > MAX_ANNOTATIONS {
        annotations.remove(ANNOTATION);
    }
}

fn annotations(object: &mut Value) -> Option<&mut serde_json::Map<String, Value>> {
    meta_mut(object)?.get_mut("annotations")?.as_object_mut()
}
