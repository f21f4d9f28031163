//! Merges an apply configuration without tracking ownership, as mutating admission policies do.

use kube_api_schema::schema::SchemaRef;
use serde_json::Value;

use super::merge::merge;
use super::merge_strategy::MergeStrategy;
use super::type_check::type_errors;

/// The reason why an apply configuration cannot be merged into an object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OverlayError {
    /// The configuration does not match the schema, with the message of the type check.
    #[error("failed to convert patch object to typed object: {0}")]
    SchemaMismatch(String),
    /// The configuration has a `null` at this path.
    #[error("failed to convert patch object to typed object: {0}: expected a value, got null")]
    Null(String),
    /// The configuration sets the atomic values at these paths.
    #[error("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}", .0.join(", "))]
    Atomic(Vec<String>),
}

/// Returns `object` with `config` merged into it. Atomic lists, maps and structs are rejected, because
/// specifying a part of one would delete the rest.
pub fn overlay(object: &Value, config: &Value, schema: &SchemaRef) -> Result<Value, OverlayError> {
    if let Some(message) = type_errors(config, schema.get()) {
        return Err(OverlayError::SchemaMismatch(message));
    }
    if let Some(path) = first_null(config) {
        return Err(OverlayError::Null(path));
    }

    let shape = MergeStrategy::Struct(schema.get());
    let atomic = atomic_paths(config, shape, "");
    if !atomic.is_empty() {
        return Err(OverlayError::Atomic(atomic));
    }

    let mut object = object.clone();
    merge(&mut object, config, shape);
    Ok(object)
}

/// Returns the path of a null. Unlike an apply, an overlay cannot delete a field with one.
fn first_null(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::Object(fields) => {
            fields.iter().find_map(|(name, child)| Some(format!(".{name}{}", first_null(child)?)))
        }
        Value::Array(items) => {
            items.iter().enumerate().find_map(|(at, item)| Some(format!("[{at}]{}", first_null(item)?)))
        }
        _ => None,
    }
}

fn atomic_paths(value: &Value, shape: MergeStrategy<'_>, path: &str) -> Vec<String> {
    match (value, shape) {
        (Value::Object(_) | Value::Array(_), MergeStrategy::Atomic)
        | (Value::Array(_), MergeStrategy::Deduced) => {
            vec![path.to_owned()]
        }
        (Value::Object(map), _) => map
            .iter()
            .flat_map(|(name, child)| atomic_paths(child, shape.field(name), &format!("{path}.{name}")))
            .collect(),
        (Value::Array(items), _) => items
            .iter()
            .enumerate()
            .flat_map(|(at, item)| atomic_paths(item, shape.items(), &format!("{path}[{at}]")))
            .collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn apply_configuration_overlay_merges_granular_and_rejects_atomic_fields() {
        let schema =
            kube_api_schema::schema::builtin(kube_api_schema::Level::V1_35, "io.k8s.api.core.v1.Container")
                .unwrap();
        let [tcp, udp] = ["TCP", "UDP"].map(|protocol| json!({"containerPort": 53, "protocol": protocol}));
        let apply = |config| super::overlay(&json!({"ports": [tcp], "args": ["a"]}), &config, &schema);
        assert_eq!(apply(json!({"ports": [udp]})).unwrap()["ports"], json!([tcp, udp]));
        let error = apply(json!({"args": ["b"]})).unwrap_err().to_string();
        assert!(error.ends_with("atomic arrays, maps or structs: .args"));
    }

    #[test]
    fn apply_configuration_overlay_rejects_unknown_fields_and_null() {
        let schema =
            kube_api_schema::schema::builtin(kube_api_schema::Level::V1_35, "io.k8s.api.core.v1.Container")
                .unwrap();
        for (config, expected) in [
            (json!({"imag": "a"}), ".imag: field not declared in schema"),
            (json!({"resources": {"limits": null}}), ".resources.limits: expected a value, got null"),
        ] {
            let error = super::overlay(&json!({}), &config, &schema).unwrap_err().to_string();
            assert!(error.ends_with(expected), "{error}");
        }
    }
}
