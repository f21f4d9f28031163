//! Converts between an object and its `Scale` subresource.

use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{map_mut, meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::selector::LabelSelector;
use serde_json::{Map, Value, json};

use super::Kind;
use super::metadata::{validate_annotations, validate_labels};

/// Validates the labels and annotations of a `Scale`. As upstream, that of a custom resource is exempt.
pub fn validate_scale_metadata(kind: &Kind, scale: &Value) -> Result<()> {
    let mut errors = validate_labels(scale.at("/metadata/labels"), "metadata.labels");
    errors.extend(validate_annotations(scale.at("/metadata/annotations"), "metadata.annotations"));
    if errors.is_empty() || kind.rules.crd_versions().is_some() {
        return Ok(());
    }

    let name = meta(scale, "name").to_owned();
    Err(Error::Invalid { kind: "Scale".to_owned(), group: "autoscaling".to_owned(), name, errors })
}

/// Returns the object with the desired replica count of a `Scale`, without validating it.
pub fn with_scale(kind: &Kind, current: &Value, desired_scale: &Value) -> Value {
    let mut object = current.clone();
    set_replicas(&mut object, &kind.scale.spec, desired_scale["spec"]["replicas"].as_i64().unwrap_or(0));
    object
}

/// Sets the number at a JSON pointer, creating missing parent objects.
pub fn set_replicas(object: &mut Value, pointer: &str, count: i64) {
    let mut target = object;
    for segment in pointer.split('/').skip(1) {
        let name = segment.replace("~1", "/").replace("~0", "~");
        target = map_mut(target).entry(name).or_insert(Value::Null);
    }
    *target = count.into();
}

/// Builds the `Scale` of an object.
pub fn to_scale(kind: &Kind, object: &Value) -> Value {
    let mut metadata = Map::new();
    for key in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        if let Some(value) = object["metadata"].get(key) {
            metadata.insert(key.to_owned(), value.clone());
        }
    }

    let paths = &kind.scale;
    let selector = match paths.selector.as_deref() {
        // Built-in kinds have a structured `spec.selector` rather than a field with its string form.
        None => selector_string(object),
        // A CRD without a `labelSelectorPath` has an empty pointer, and its `Scale` has no selector.
        Some("") => String::new(),
        Some(pointer) => text(object, pointer).to_owned(),
    };

    json!({
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": metadata,
        "spec": {"replicas": replicas(object, &paths.spec)},
        "status": {"replicas": replicas(object, &paths.status), "selector": selector},
    })
}

fn replicas(object: &Value, pointer: &str) -> i64 {
    object.pointer(pointer).and_then(Value::as_i64).unwrap_or(0)
}

/// Formats `spec.selector`, a label map or a `LabelSelector`, as a selector string; empty if it is malformed.
fn selector_string(object: &Value) -> String {
    let selector = &object["spec"]["selector"];
    if selector["matchLabels"].is_object() || selector.get("matchExpressions").is_some() {
        return LabelSelector::from_object(selector).map_or_default(|selector| selector.to_string());
    }

    // A ReplicationController's selector is a plain map of labels.
    let Value::Object(labels) = selector else { return String::new() };
    let requirements: Vec<String> =
        labels.iter().map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default())).collect();
    requirements.join(",")
}
