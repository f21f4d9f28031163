//! The pure parts of editing an object as YAML: parsing, merging with concurrent changes, and the diff.

mod diff;
mod merge;

use kube_api_schema::decode::{MediaType, decode};
use serde_json::Value;

pub(crate) use diff::diff;
pub(crate) use merge::{Conflict, merge};

use crate::error::{Result, invalid};

/// Parses YAML 1.1 as kubectl does, so that `0644` is octal.
pub(crate) fn from_yaml(text: &str) -> Result<Value> {
    let decoded = decode(text.as_bytes(), MediaType::Yaml).map_err(invalid)?;
    if let Some(path) = decoded.duplicates.first() {
        return Err(invalid(format!("the field {path} appears twice")));
    }
    if !decoded.value["metadata"].is_object() {
        return Err(invalid("the text is not a Kubernetes object"));
    }
    Ok(decoded.value)
}

/// Formats an object without its `managedFields`.
pub(crate) fn to_yaml(mut object: Value) -> Result<String> {
    remove_metadata(&mut object, &["managedFields"]);
    serde_saphyr::to_string(&object).map_err(invalid)
}

pub(crate) fn remove_metadata(object: &mut Value, fields: &[&str]) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|field, _| !fields.contains(&field.as_str()));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_round_trip_keeps_ambiguous_strings() {
        let long = "a long line ".repeat(20);
        let ambiguous =
            ["0644", "y", "no", "on", "1e3", "1_000", "0x1F", "~", "", "a\n", "a\n\n", " a\nb", "1.0", &long];
        for text in ambiguous {
            let object = json!({"metadata": {}, "data": {"key": text}});
            assert_eq!(from_yaml(&to_yaml(object.clone()).unwrap()).unwrap(), object);
        }
    }

    #[test]
    fn yaml_is_parsed_as_by_kubectl() {
        assert_eq!(from_yaml("{metadata: {}, mode: 0644}").unwrap()["mode"], 0o644);
        for (text, expected) in
            [("{metadata: {a: 1, a: 2}}", "metadata.a appears twice"), ("text", "not a Kubernetes")]
        {
            assert!(from_yaml(text).unwrap_err().to_string().contains(expected), "{text}");
        }
    }
}
