//! Whether what came back for an object is that object in another version.

use kube_api_kinds::apply::go_type;
use kube_api_kinds::kinds::metadata::{annotations, labels};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{meta, text};
use serde_json::{Map, Value};

/// What is wrong with an object that came back.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// It is of another type than was asked for.
    Type(String),
    /// It is another object.
    Identity(String),
    /// It has labels or annotations that no object may have.
    Metadata(String),
}

impl Fault {
    /// What upstream calls it; `at` is the place among `all` objects.
    pub(super) fn words(&self, at: usize, all: usize) -> String {
        match self {
            Self::Type(why) if all == 1 => format!("invalid object at index {at}: {why}"),
            Self::Identity(why) if all == 1 => format!("invalid object: {why}"),
            Self::Metadata(why) if all == 1 => format!("invalid metadata: {why}"),
            Self::Type(why) | Self::Identity(why) => {
                format!("invalid converted object at index {at}: {why}")
            }
            Self::Metadata(why) => format!("invalid metadata in object at index {at}: {why}"),
        }
    }
}

/// The converted object with the metadata that it had, but for labels and annotations.
pub(super) fn accept(original: &Value, mut converted: Value, version: &str) -> Result<Value, Fault> {
    for (what, expected, received) in [
        ("groupVersion", version, text(&converted, "/apiVersion")),
        ("kind", text(original, "/kind"), text(&converted, "/kind")),
    ] {
        if expected != received {
            let why = format!("invalid {what} (expected {expected}, received {received})");
            return Err(Fault::Type(why));
        }
    }
    for (what, key) in [("name", "name"), ("namespace", "namespace"), ("UID", "uid")] {
        let (expected, received) = (meta(original, key), meta(&converted, key));
        if expected != received {
            return Err(Fault::Identity(format!("must have the same {what}: {expected} != {received}")));
        }
    }
    let metadata = metadata(original, converted.get_mut("metadata")).map_err(Fault::Metadata)?;
    if let Some(converted) = converted.as_object_mut() {
        converted.insert("metadata".to_owned(), Value::Object(metadata));
    }
    Ok(converted)
}

fn metadata(original: &Value, given: Option<&mut Value>) -> Result<Map<String, Value>, String> {
    let given = match given {
        None => return Err("missing metadata in converted object".to_owned()),
        Some(Value::Object(given)) => given,
        Some(other) => {
            return Err(format!("invalid metadata of type {} in converted object", go_type(other)));
        }
    };
    let mut metadata = original.get("metadata").and_then(Value::as_object).cloned().unwrap_or_default();
    for key in ["labels", "annotations"] {
        match given.remove(key).filter(|texts| !texts.is_null()) {
            None => metadata.remove(key),
            Some(texts) => {
                if metadata.get(key) != Some(&texts) {
                    check(key, &texts)?;
                }
                metadata.insert(key.to_owned(), texts)
            }
        };
    }
    Ok(metadata)
}

fn check(key: &str, texts: &Value) -> Result<(), String> {
    let Value::Object(map) = texts else {
        return Err(format!("invalid metadata.{key} of type {} in converted object", go_type(texts)));
    };
    if let Some((name, value)) = map.iter().find(|(_, value)| !value.is_string()) {
        let ty = go_type(value);
        return Err(format!("metadata.{key}[{name}] must be a string, but is {ty} in converted object"));
    }
    let errors = match key {
        "labels" => labels(Some(texts), "metadata.labels"),
        _ => annotations(Some(texts), "metadata.annotation"),
    };
    let errors: Vec<String> = errors.iter().map(FieldError::to_string).collect();
    match errors.as_slice() {
        [] => Ok(()),
        [one] => Err(one.clone()),
        several => Err(format!("[{}]", several.join(", "))),
    }
}
