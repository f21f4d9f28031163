//! What somebody owns who applies a value.

use std::collections::HashMap;

use serde_json::{Map, Value};

use super::element;
use super::fields::Fields;
use super::shape::Shape;

/// The fields that a value mentions. Objects with known fields are not owned themselves, only what is in them.
pub(super) fn owned(value: &Value, shape: Shape<'_>) -> Fields {
    match (shape, value) {
        (Shape::Struct(_) | Shape::Map(_) | Shape::Deduced, Value::Object(map)) => {
            of_map(map, shape, &|_| true)
        }
        (Shape::Set | Shape::Keyed(..), _) => of_list(value, shape),
        (Shape::Struct(_) | Shape::Map(_), _) | (Shape::Deduced, Value::Null) => Fields::default(),
        (Shape::Atomic | Shape::Deduced, _) => Fields::member(),
    }
}

/// The same for an object of which not all is tracked.
pub(super) fn of_map(
    map: &Map<String, Value>,
    shape: Shape<'_>,
    is_tracked: &dyn Fn(&str) -> bool,
) -> Fields {
    let part = |(name, value): (&String, &Value)| {
        let mut part = owned(value, shape.field(name));
        let says_nothing = value.is_null() || value.as_object().is_some_and(Map::is_empty);
        part.is_member |= says_nothing || !shape.declares(name);
        (element::field(name), part)
    };
    Fields::of(map.iter().filter(|(name, _)| is_tracked(name)).map(part).collect())
}

/// Items of a list; those of one name cannot be told apart, so that their fields have no owners.
fn of_list(value: &Value, shape: Shape<'_>) -> Fields {
    let mut named: HashMap<String, Vec<&Value>> = HashMap::new();
    for item in value.as_array().into_iter().flatten() {
        if let Some(element) = shape.element(item) {
            named.entry(element).or_default().push(item);
        }
    }
    let part = |(element, items): (String, Vec<&Value>)| {
        let mut fields = match items.as_slice() {
            [item] => owned(item, shape.items()),
            _ => Fields::default(),
        };
        fields.is_member = true;
        (element, fields)
    };
    Fields::of(named.into_iter().map(part).collect())
}

/// The same set with the objects on the way to its fields, as far as their definition names them: whoever gives up all fields of such
/// an object gives up the object.
pub(super) fn with_objects(fields: &Fields, shape: Shape<'_>) -> Fields {
    let part = |(element, part): (&str, &Fields)| {
        let mut whole = with_objects(part, shape.part(element));
        let is_declared = element.strip_prefix("f:").is_some_and(|name| shape.declares(name));
        whole.is_member = part.is_member || is_declared;
        (element.to_owned(), whole)
    };
    let mut whole = Fields::of(fields.parts().map(part).collect());
    whole.is_member = fields.is_member;
    whole
}
