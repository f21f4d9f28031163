//! Encodes objects as the bodies of write requests.

use super::{Object, TypedResource, unknown_fields};
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube_api_values::json::escape_html;
use serde_json::{Map, Result, Value};
use std::any::TypeId;

/// Serializes an object with its `apiVersion` and `kind`, and with the unknown fields that were preserved when it
/// was decoded.
pub(super) fn to_json<K: TypedResource>(object: &K) -> Result<Vec<u8>> {
    let json = with_type_meta(serde_json::to_vec(object)?, &K::api_version(&()), &K::kind(&()))?;
    let json = unknown_fields::restore_in_json(&K::group(&()), json)?;

    // Upstream stores the `data` of a ControllerRevision as sent, and compares it with Go's encoding.
    let is_revision = TypeId::of::<K>() == TypeId::of::<ControllerRevision>();
    Ok(if is_revision { escape_html(&json).into_owned() } else { json })
}

/// Returns the body that applies an object.
pub(super) fn for_apply(object: &Object) -> Result<Value> {
    let mut body: Value = serde_json::from_slice(&object.json()?)?;

    // A copy of a cached object has `managedFields`, with which the API server refuses an apply.
    retain_fields(body.get_mut("metadata"), |name| name != "managedFields");
    Ok(body)
}

/// Returns the body that applies an object's status: the status, and what identifies the object.
pub(super) fn for_status_apply(object: &Object) -> Result<Value> {
    let mut body: Value = serde_json::from_slice(&object.json()?)?;
    retain_fields(Some(&mut body), |name| matches!(name, "apiVersion" | "kind" | "metadata" | "status"));
    retain_fields(body.get_mut("metadata"), |name| {
        matches!(name, "name" | "namespace" | "uid" | "resourceVersion")
    });
    Ok(body)
}

fn retain_fields(object: Option<&mut Value>, keep: fn(&str) -> bool) {
    if let Some(Value::Object(fields)) = object {
        fields.retain(|name, _| keep(name));
    }
}

/// Adds the `apiVersion` and `kind` that a plain serde struct leaves out, and that the API server requires.
fn with_type_meta(json: Vec<u8>, api_version: &str, kind: &str) -> Result<Vec<u8>> {
    // `k8s-openapi` and `CustomResource` write both first, so their objects are not parsed again.
    if json.starts_with(br#"{"apiVersion":""#) {
        return Ok(json);
    }

    let mut fields: Map<String, Value> = serde_json::from_slice(&json)?;
    fields.entry("apiVersion").or_insert_with(|| api_version.into());
    fields.entry("kind").or_insert_with(|| kind.into());
    serde_json::to_vec(&fields)
}
