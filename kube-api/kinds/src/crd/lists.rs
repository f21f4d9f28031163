//! Validates that lists of type `set` and `map` in custom resources have no duplicates.

use std::collections::HashMap;

use kube_api_schema::field::FieldError;
use serde_json::{Map, Value};

use super::structural_schema::{AdditionalProperties, SchemaListType, StructuralSchema};

/// Returns an error for each duplicate item in a `set` or `map` list.
pub(crate) fn validate(schema: &StructuralSchema, object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    validate_value(schema, object, "", &mut errors);
    errors
}

fn validate_value(schema: &StructuralSchema, value: &Value, path: &str, errors: &mut Vec<FieldError>) {
    match value {
        Value::Object(map) => {
            for (name, value) in map {
                let dot = if path.is_empty() { "" } else { "." };
                if let Some(schema) = schema.properties.get(name) {
                    validate_value(schema, value, &format!("{path}{dot}{name}"), errors);
                } else if let AdditionalProperties::Schema(schema) = &schema.additional_properties {
                    validate_value(schema, value, &format!("{path}[{name}]"), errors);
                }
            }
        }
        Value::Array(items) => {
            validate_unique_items(&schema.list_type, items, path, errors);
            if let Some(schema) = schema.items.as_deref() {
                for (at, item) in items.iter().enumerate() {
                    validate_value(schema, item, &format!("{path}[{at}]"), errors);
                }
            }
        }
        _ => {}
    }
}

fn validate_unique_items(list: &SchemaListType, items: &[Value], path: &str, errors: &mut Vec<FieldError>) {
    let item_keys: Vec<Value> = match list {
        SchemaListType::Atomic => return,
        SchemaListType::Set => items.to_vec(),
        SchemaListType::Map(keys) => {
            if let Some(at) = items.iter().position(|item| !item.is_object() && !item.is_null()) {
                let detail = "must be an object for an array of list-type map";
                errors.push(FieldError::invalid(format!("{path}[{at}]"), items[at].clone(), detail));
                return;
            }
            items.iter().map(|item| item_key(keys, item)).collect()
        }
    };

    // Hash the serialized keys, which is linear in the list's length; comparing all pairs would be quadratic.
    let mut occurrences: HashMap<String, usize> = HashMap::new();
    for (at, key) in item_keys.into_iter().enumerate() {
        let count = occurrences.entry(key.to_string()).or_default();
        *count += 1;

        // Each duplicate is reported once, however often it repeats.
        if *count == 2 {
            errors.push(FieldError::duplicate(format!("{path}[{at}]"), key));
        }
    }
}

/// The items of the old object's `map` list, indexed by their keys for validation ratcheting.
#[derive(Default)]
pub(super) struct OldItems<'o> {
    keys: &'o [String],
    by_key: HashMap<String, &'o Value>,
}

impl<'o> OldItems<'o> {
    /// Indexes the old list. The index is empty for other list types, whose items have no identity.
    pub(super) fn new(list: &'o SchemaListType, old: Option<&'o Value>) -> Self {
        let (SchemaListType::Map(keys), Some(Value::Array(items))) = (list, old) else {
            return Self::default();
        };
        let by_key = items.iter().map(|item| (item_key(keys, item).to_string(), item)).collect();
        Self { keys, by_key }
    }

    /// Returns the old item that has the same keys as `item`.
    pub(super) fn correlate(&self, item: &Value) -> Option<&'o Value> {
        if self.by_key.is_empty() {
            return None;
        }
        self.by_key.get(&item_key(self.keys, item).to_string()).copied()
    }
}

/// Returns the key fields of an item of a `map` list.
fn item_key(keys: &[String], item: &Value) -> Value {
    let key_fields = keys.iter().filter_map(|key| Some((key.clone(), item.get(key)?.clone())));
    Value::Object(key_fields.collect::<Map<_, _>>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn set_and_map_lists_reject_duplicates() {
        let item = json!({"type": "object", "properties": {"name": {"type": "string"}, "port": {"type": "integer"}}});
        let schema = StructuralSchema::parse(&json!({"type": "object", "properties": {
            "set": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
            "map": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"], "items": item},
            "any": {"type": "array", "items": {"type": "string"}},
        }}));
        let object = json!({
            "set": ["a", "b", "a", "a"], "any": ["a", "a"],
            "map": [{"name": "x", "port": 1}, {"name": "y", "port": 1}, {"name": "x", "port": 2}],
        });
        let found: Vec<_> = validate(&schema, &object).iter().map(ToString::to_string).collect();
        assert_eq!(found, [r#"map[2]: Duplicate value: {"name":"x"}"#, r#"set[2]: Duplicate value: "a""#]);
    }
}
