//! The `Scale` of an object, and the object of a `Scale`.

use kube_api_schema::object::{map_mut, text};
use kube_api_schema::pointer::Reach;
use serde_json::{Map, Value, json};

use super::Kind;

/// The object with the replicas that a Scale wants, unchecked.
#[doc(hidden)]
pub fn scaled(kind: &Kind, current: &Value, wanted: &Value) -> Value {
    let mut object = current.clone();
    set(&mut object, &kind.strategy.scale().spec, wanted["spec"]["replicas"].as_i64().unwrap_or(0));
    object
}

/// Writes a number, and what leads to it.
#[doc(hidden)]
pub fn set(object: &mut Value, pointer: &str, count: i64) {
    let names = pointer.split('/').skip(1).map(|name| name.replace("~1", "/").replace("~0", "~"));
    let place = names.fold(object, |at, name| map_mut(at).entry(name).or_insert(Value::Null));
    *place = count.into();
}

/// The Scale of an object.
#[doc(hidden)]
pub fn scale(kind: &Kind, object: &Value) -> Value {
    let paths = kind.strategy.scale();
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
            None => selector(object),
            Some("") => String::new(),
            Some(pointer) => text(object, pointer).to_owned(),
        }},
    })
}

/// The selector as text, from its map or object form.
fn selector(object: &Value) -> String {
    let Some(selector) = object.at("/spec/selector") else { return String::new() };
    let labels = selector.get("matchLabels").filter(|l| l.is_object());
    let whole = if labels.is_some() || selector.get("matchExpressions").is_some() {
        kube_api_schema::selector::LabelSelector::from_object(selector).ok().map(|s| s.to_string())
    } else {
        let plain = selector.as_object().into_iter().flatten();
        Some(
            plain
                .map(|(k, v)| format!("{k}={}", v.as_str().unwrap_or_default()))
                .collect::<Vec<_>>()
                .join(","),
        )
    };
    whole.unwrap_or_default()
}
