//! Interoperates with the `last-applied-configuration` annotation of client-side `kubectl apply`.
//!
//! A user who switches to server-side apply gets no conflicts with their own client-side applies, and a user
//! who switches back finds the annotation up to date. Both apply only to the field manager `kubectl`: any
//! other manager name opts out.

use kube_api_schema::decode::decode_embedded_json;
use kube_api_schema::object::meta_mut;
use serde_json::Value;

use super::configuration::ManagerConflict;
use super::field_set::FieldSet;
use super::scope::ManagedFieldsScope;
use super::type_check;

const LAST_APPLIED_ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
const KUBECTL_MANAGER: &str = "kubectl";
/// The maximum total size of an object's annotations, in bytes.
const MAX_ANNOTATIONS_BYTES: usize = 256 * 1024;

fn annotation(object: &Value) -> Option<&str> {
    let annotations = object.get("metadata")?.get("annotations")?;
    annotations.get(LAST_APPLIED_ANNOTATION)?.as_str().filter(|text| !text.is_empty())
}

/// Drops the conflicts on fields that kubectl set with client-side apply, if the manager is `kubectl`.
pub(super) fn drop_client_side_conflicts(
    mut conflicts: Vec<ManagerConflict>,
    manager: &str,
    live: &Value,
    scope: &ManagedFieldsScope,
) -> Vec<ManagerConflict> {
    if manager == KUBECTL_MANAGER
        && !conflicts.is_empty()
        && let Some(client_side_fields) = client_side_applied_fields(live, scope)
    {
        conflicts.retain_mut(|conflict| {
            conflict.fields.subtract(&client_side_fields);
            !conflict.fields.is_empty()
        });
    }
    conflicts
}

/// Returns the fields in the last-applied annotation that are unchanged in the live object.
fn client_side_applied_fields(live: &Value, scope: &ManagedFieldsScope) -> Option<FieldSet> {
    let applied = decode_embedded_json(annotation(live)?.as_bytes()).ok()?;
    let is_same_version = applied.get("apiVersion") == live.get("apiVersion");
    if !is_same_version || type_check::type_errors(&applied, scope.definition()).is_some() {
        return None;
    }
    let mut fields = scope.applied_fields(&applied);
    let changes = scope.changes(&applied, live);
    fields.subtract(&changes.added_or_modified);
    fields.subtract(&changes.removed);
    Some(fields)
}

/// Updates the last-applied annotation with `config`, if the manager is `kubectl` and the object has the
/// annotation.
pub(super) fn update_annotation(object: &mut Value, manager: &str, config: &Value) {
    if manager != KUBECTL_MANAGER || annotation(object).is_none() {
        return;
    }

    // The annotation must not contain an earlier copy of itself.
    let mut config = config.clone();
    if let Some(annotations) = annotations_mut(&mut config) {
        annotations.remove(LAST_APPLIED_ANNOTATION);
    }

    let Some(annotations) = annotations_mut(object) else { return };
    annotations.insert(LAST_APPLIED_ANNOTATION.to_owned(), format!("{config}\n").into());

    // Drop the annotation rather than let it make the object fail validation.
    let size: usize =
        annotations.iter().map(|(name, text)| name.len() + text.as_str().map_or(0, str::len)).sum();
    if size > MAX_ANNOTATIONS_BYTES {
        annotations.remove(LAST_APPLIED_ANNOTATION);
    }
}

fn annotations_mut(object: &mut Value) -> Option<&mut serde_json::Map<String, Value>> {
    meta_mut(object)?.get_mut("annotations")?.as_object_mut()
}
