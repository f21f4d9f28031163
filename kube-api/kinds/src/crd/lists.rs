//! Lists whose elements are told apart: none is there twice.

use std::collections::HashMap;

use kube_api_schema::field::FieldError;
use serde_json::{Map, Value};

use super::node::{Additional, List, Node};

/// What is there twice.
pub(super) fn validate(schema: &Node, object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    look(schema, object, "", &mut errors);
    errors
}

fn look(schema: &Node, value: &Value, path: &str, errors: &mut Vec<FieldError>) {
    match value {
        Value::Object(map) => {
            for (name, value) in map {
                let dot = if path.is_empty() { "" } else { "." };
                if let Some(schema) = schema.properties.get(name) {
                    look(schema, value, &format!("{path}{dot}{name}"), errors);
                } else if let Additional::Schema(schema) = &schema.additional {
                    look(schema, value, &format!("{path}[{name}]"), errors);
                }
            }
        }
        Value::Array(items) => {
            elements(&schema.list, items, path, errors);
            if let Some(schema) = schema.items.as_deref() {
                let items = items.iter().enumerate();
                items.for_each(|(at, item)| look(schema, item, &format!("{path}[{at}]"), errors));
            }
        }
        _ => {}
    }
}

fn elements(list: &List, items: &[Value], path: &str, errors: &mut Vec<FieldError>) {
    let names: Vec<Value> = match list {
        List::Atomic => return,
        List::Set => items.to_vec(),
        List::Map(keys) => {
            if let Some(at) = items.iter().position(|item| !item.is_object() && !item.is_null()) {
                let detail = "must be an object for an array of list-type map";
                errors.push(FieldError::invalid(format!("{path}[{at}]"), items[at].clone(), detail));
                return;
            }
            items.iter().map(|item| name(keys, item)).collect()
        }
    };
    // As texts, of which a long list has as many as it has elements, while pairs would be the square of that.
    let mut seen = HashMap::new();
    for (at, name) in names.into_iter().enumerate() {
        let times: &mut usize = seen.entry(name.to_string()).or_default();
        *times += 1;
        if *times == 2 {
            errors.push(FieldError::duplicate(format!("{path}[{at}]"), name));
        }
    }
}

/// Finds the item of an old list that an item replaces.
pub(super) fn counterparts<'o>(
    list: &'o List,
    old: Option<&'o Value>,
) -> impl Fn(&Value) -> Option<&'o Value> {
    let (keys, items): (&[String], &[Value]) = match (list, old) {
        (List::Map(keys), Some(Value::Array(items))) => (keys, items),
        _ => (&[], &[]),
    };
    let known: HashMap<_, _> = items.iter().map(|item| (name(keys, item).to_string(), item)).collect();
    move |item| if known.is_empty() { None } else { known.get(&name(keys, item).to_string()).copied() }
}

/// The fields of an element that tell it from the others.
fn name(keys: &[String], item: &Value) -> Value {
    let known = keys.iter().filter_map(|key| Some((key.clone(), item.get(key)?.clone())));
    Value::Object(known.collect::<Map<_, _>>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nothing_is_there_twice() {
        let item = json!({"type": "object", "properties": {"name": {"type": "string"}, "port": {"type": "integer"}}});
        let schema = Node::parse(&json!({"type": "object", "properties": {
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
