//! Computes the set of fields that a manager owns by applying a value.

use std::collections::HashMap;

use serde_json::{Map, Value};

use super::element;
use super::field_set::FieldSet;
use super::merge_strategy::MergeStrategy;

/// Returns the fields that a value specifies. A struct is not a member itself; only its fields are.
pub(super) fn to_field_set(value: &Value, shape: MergeStrategy<'_>) -> FieldSet {
    match (shape, value) {
        (MergeStrategy::Struct(_) | MergeStrategy::Map(_) | MergeStrategy::Deduced, Value::Object(map)) => {
            map_to_field_set(map, shape, &|_| true)
        }
        (MergeStrategy::Set | MergeStrategy::Keyed(..), _) => list_to_field_set(value, shape),
        (MergeStrategy::Struct(_) | MergeStrategy::Map(_), _) | (MergeStrategy::Deduced, Value::Null) => {
            FieldSet::default()
        }
        (MergeStrategy::Atomic | MergeStrategy::Deduced, _) => FieldSet::member(),
    }
}

/// Returns the fields that a JSON object specifies, considering only those for which `is_tracked` is true.
pub(super) fn map_to_field_set(
    map: &Map<String, Value>,
    shape: MergeStrategy<'_>,
    is_tracked: &dyn Fn(&str) -> bool,
) -> FieldSet {
    let mut children = Vec::with_capacity(map.len());
    for (name, value) in map.iter().filter(|(name, _)| is_tracked(name)) {
        let mut child = to_field_set(value, shape.field(name));

        // An empty value has no fields that could stand for it, and a map key is the client's own choice.
        let is_empty = value.is_null() || value.as_object().is_some_and(Map::is_empty);
        if is_empty || !shape.declares(name) {
            child.is_member = true;
        }
        children.push((element::field(name), child));
    }
    FieldSet::from_children(children)
}

/// Returns the fields that a list specifies. Items with a duplicate key cannot be told apart, so their fields
/// are unowned.
fn list_to_field_set(value: &Value, shape: MergeStrategy<'_>) -> FieldSet {
    let mut by_key: HashMap<String, Vec<&Value>> = HashMap::new();
    for item in value.as_array().into_iter().flatten() {
        if let Some(element) = shape.path_element(item) {
            by_key.entry(element).or_default().push(item);
        }
    }

    let mut children = Vec::with_capacity(by_key.len());
    for (element, items) in by_key {
        let mut fields = match items.as_slice() {
            [item] => to_field_set(item, shape.items()),
            _ => FieldSet::default(),
        };
        fields.is_member = true;
        children.push((element, fields));
    }
    FieldSet::from_children(children)
}

/// Adds to a set the schema-declared ancestors of its fields, so that a manager that releases all fields of a
/// struct releases the struct too.
pub(super) fn with_declared_ancestors(fields: &FieldSet, shape: MergeStrategy<'_>) -> FieldSet {
    let children = fields.children().map(|(element, child)| {
        let mut extended = with_declared_ancestors(child, shape.child(element));
        let is_declared = element.strip_prefix("f:").is_some_and(|name| shape.declares(name));
        extended.is_member = child.is_member || is_declared;
        (element.to_owned(), extended)
    });

    let mut extended = FieldSet::from_children(children.collect());
    extended.is_member = fields.is_member;
    extended
}
