//! Converts between an object and its `Scale` subresource.

use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{map_mut, meta, text};
use kube_api_schema::pointer::JsonLookupExt;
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
    let names = pointer.split('/').skip(1).map(|name| name.replace("~1", "/").replace("~0", "~"));
    let target = names.fold(object, |at, name| map_mut(at).entry(name).or_insert(Value::Null));
    *target = count.into();
}

/// Builds the `Scale` of an object.
pub fn to_scale(kind: &Kind, object: &Value) -> Value {
    let paths = &kind.scale;
    let keep = ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"];
    let metadata: Map<String, Value> = keep
        .iter()
        .filter_map(|key| Some(((*key).to_owned(), object.get("metadata")?.get(key)?.clone())))
        .collect();
    let number = |pointer: &str| object.pointer(pointer).and_then(Value::as_i64).unwrap_or(0);
    json!({
        "kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": metadata,
        "spec": {"replicas": number(&paths.spec)},
        "status": {"replicas": number(&paths.status), "selector": match paths.selector.as_deref() {
            None => selector_string(object),
            Some("") => String::new(),
            Some(pointer) => text(object, pointer).to_owned(),
        }},
    })
}

/// Formats `spec.selector`, a label map or a `LabelSelector`, as a selector string.
fn selector_string(object: &Value) -> String {
    let Some(selector) = object.at("/spec/selector") else { return String::new() };
    let labels = selector.get("matchLabels").filter(|l| l.is_object());
    let formatted = if labels.is_some() || selector.get("matchExpressions").is_some() {
        kube_api_values::selector::LabelSelector::from_object(selector).ok().map(|s| s.to_string())
    } else {
        let plain = selector.as_object().into_iter().flatten();
        Some(
            plain
                .map(|(k, v)| format!("{k}={}", v.as_str().unwrap_or_default()))
                .collect::<Vec<_>>()
                .join(","),
        )
    };
    formatted.unwrap_or_default()
}
