//! Whether an applied configuration is of its kind's type, in the words of upstream's merge library.
//!
//! Other bodies are read into types and lose what nobody knows. A configuration must not: its manager would believe to own it.

use std::collections::HashSet;

use kube_api_schema::schema::{Definition, Schema, Type};
use serde_json::Value;

use super::element;
use super::shape::Shape;

/// More faults than this are not looked for.
const MAX_FAULTS: usize = 20;

/// Why a configuration cannot be applied; `None`: it can.
pub(super) fn complaint(config: &Value, definition: &Definition) -> Option<String> {
    let mut faults = Faults::default();
    faults.fields(config, definition);
    match faults.found.as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        many => Some(format!("errors:\n  {}", many.join("\n  "))),
    }
}

#[derive(Debug, Default)]
struct Faults {
    found: Vec<String>,
    path: String,
}

impl Faults {
    fn add(&mut self, what: &str) {
        if self.found.len() < MAX_FAULTS {
            let colon = if self.path.is_empty() { "" } else { ": " };
            self.found.push(format!("{}{colon}{what}", self.path));
        }
    }

    /// Looks at the part behind a path element.
    fn below(&mut self, element: &str, look: impl FnOnce(&mut Self)) {
        let length = self.path.len();
        self.path.push_str(&element::shown(element));
        look(self);
        self.path.truncate(length);
    }

    fn fields(&mut self, value: &Value, definition: &Definition) {
        let Some(map) = value.as_object() else { return self.mismatch("map", value) };
        for (name, value) in map {
            self.below(&element::field(name), |faults| match definition.property(name) {
                Some(property) => faults.value(value, &property.schema),
                None if definition.preserve_unknown => {}
                None => faults.add("field not declared in schema"),
            });
        }
    }

    fn value(&mut self, value: &Value, schema: &Schema) {
        match &schema.ty {
            _ if value.is_null() => {}
            Type::Struct(definition) => match &definition.scalar {
                None => self.fields(value, definition),
                Some(scalar) => self.scalar(value, scalar),
            },
            Type::Map(values) => match value.as_object() {
                None => self.mismatch("map", value),
                Some(map) => {
                    for (name, value) in map {
                        self.below(&element::field(name), |faults| faults.value(value, values));
                    }
                }
            },
            Type::List(items) => match value.as_array() {
                None => self.mismatch("list", value),
                Some(list) => self.items(list, items, Shape::of(schema)),
            },
            scalar => self.scalar(value, scalar),
        }
    }

    fn items(&mut self, list: &[Value], items: &Schema, shape: Shape<'_>) {
        let mut seen = HashSet::new();
        for (at, item) in list.iter().enumerate() {
            let element = match shape {
                Shape::Set | Shape::Keyed(..) => match shape.element(item) {
                    Some(element) => element,
                    None => return self.add(&format!("element {at}: {}", nameless(shape))),
                },
                _ => format!("i:{at}"),
            };
            self.below(&element, |faults| faults.value(item, items));
            if let Some(twice) = seen.replace(element) {
                self.add(&format!("duplicate entries for key {}", element::shown(&twice)));
            }
        }
    }

    fn scalar(&mut self, value: &Value, ty: &Type) {
        let is_scalar = !value.is_array() && !value.is_object();
        match ty {
            Type::Object | Type::Any => {}
            Type::String | Type::Bytes if !value.is_string() => {
                self.add(&format!("expected string, got &value.valueUnstructured{{Value:{value}}}"));
            }
            Type::Bool if !value.is_boolean() => self.mismatch("boolean", value),
            Type::Int32 | Type::Int64 | Type::Number if !value.is_number() => {
                self.add(&format!("expected numeric (int or float), got {}", go_type(value)));
            }
            _ if !is_scalar => self.mismatch("any scalar", value),
            _ => {}
        }
    }

    fn mismatch(&mut self, wanted: &str, value: &Value) {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        self.add(&format!("expected {wanted}, got &{{{value}}}"));
    }
}

/// What is wrong with an item that has no name in its list.
fn nameless(shape: Shape<'_>) -> String {
    match shape {
        Shape::Keyed(keys, _) => format!(
            "associative list with keys has an element that omits all key fields [{}] (and doesn't have default values for any key fields)",
            keys.iter().map(|key| format!("{key:?}")).collect::<Vec<_>>().join(" ")
        ),
        _ => "associative list without keys has an element that's a map type".to_owned(),
    }
}

/// What Go calls the type of a value that it reads without knowing more.
pub fn go_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "<nil>",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "float64",
        Value::Number(_) => "int64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}
