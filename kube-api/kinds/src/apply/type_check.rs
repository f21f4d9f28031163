//! Type-checks an applied configuration against its kind's schema, with the error messages of upstream's
//! `structured-merge-diff`.
//!
//! Other request bodies lose their unknown fields when they are decoded. An applied configuration must not,
//! because its manager would assume that it owns them.

use std::collections::HashSet;

use kube_api_schema::schema::{Definition, Schema, Type};
use serde_json::Value;

use super::element;
use super::merge_strategy::MergeStrategy;

/// The maximum number of type errors reported.
const MAX_TYPE_ERRORS: usize = 20;

/// Returns the type errors of a configuration as one message; `None` if it matches the schema.
pub(super) fn type_errors(config: &Value, definition: &Definition) -> Option<String> {
    let mut checker = ApplyConfigTypeChecker::default();
    checker.check_fields(config, definition);
    match checker.errors.as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        many => Some(format!("errors:\n  {}", many.join("\n  "))),
    }
}

#[derive(Debug, Default)]
struct ApplyConfigTypeChecker {
    errors: Vec<String>,
    path: String,
}

impl ApplyConfigTypeChecker {
    fn add_error(&mut self, message: &str) {
        if self.errors.len() < MAX_TYPE_ERRORS {
            let colon = if self.path.is_empty() { "" } else { ": " };
            self.errors.push(format!("{}{colon}{message}", self.path));
        }
    }

    /// Runs `check` with `element` appended to the current path.
    fn with_path_element(&mut self, element: &str, check: impl FnOnce(&mut Self)) {
        let length = self.path.len();
        self.path.push_str(&element::to_display(element));
        check(self);
        self.path.truncate(length);
    }

    fn check_fields(&mut self, value: &Value, definition: &Definition) {
        let Some(map) = value.as_object() else { return self.add_mismatch("map", value) };
        for (name, value) in map {
            self.with_path_element(&element::field(name), |checker| match definition.property(name) {
                Some(property) => checker.check_value(value, &property.schema),
                None if definition.preserve_unknown => {}
                None => checker.add_error("field not declared in schema"),
            });
        }
    }

    fn check_value(&mut self, value: &Value, schema: &Schema) {
        match &schema.ty {
            _ if value.is_null() => {}
            Type::Struct(definition) => match &definition.scalar {
                None => self.check_fields(value, definition),
                Some(scalar) => self.check_scalar(value, scalar),
            },
            Type::Map(values) => match value.as_object() {
                None => self.add_mismatch("map", value),
                Some(map) => {
                    for (name, value) in map {
                        self.with_path_element(&element::field(name), |checker| {
                            checker.check_value(value, values)
                        });
                    }
                }
            },
            Type::List(items) => match value.as_array() {
                None => self.add_mismatch("list", value),
                Some(list) => self.check_items(list, items, MergeStrategy::from_schema(schema)),
            },
            scalar => self.check_scalar(value, scalar),
        }
    }

    fn check_items(&mut self, list: &[Value], items: &Schema, shape: MergeStrategy<'_>) {
        let mut seen = HashSet::new();
        for (at, item) in list.iter().enumerate() {
            let element = match shape {
                MergeStrategy::Set | MergeStrategy::Keyed(..) => match shape.path_element(item) {
                    Some(element) => element,
                    None => return self.add_error(&format!("element {at}: {}", missing_key_message(shape))),
                },
                _ => format!("i:{at}"),
            };
            self.with_path_element(&element, |checker| checker.check_value(item, items));
            if let Some(duplicate) = seen.replace(element) {
                self.add_error(&format!("duplicate entries for key {}", element::to_display(&duplicate)));
            }
        }
    }

    fn check_scalar(&mut self, value: &Value, ty: &Type) {
        let is_scalar = !value.is_array() && !value.is_object();
        match ty {
            Type::Object | Type::Any => {}
            Type::String | Type::Bytes if !value.is_string() => {
                self.add_error(&format!("expected string, got &value.valueUnstructured{{Value:{value}}}"));
            }
            Type::Bool if !value.is_boolean() => self.add_mismatch("boolean", value),
            Type::Int32 | Type::Int64 | Type::Number if !value.is_number() => {
                self.add_error(&format!("expected numeric (int or float), got {}", go_type(value)));
            }
            _ if !is_scalar => self.add_mismatch("any scalar", value),
            _ => {}
        }
    }

    fn add_mismatch(&mut self, expected: &str, value: &Value) {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        self.add_error(&format!("expected {expected}, got &{{{value}}}"));
    }
}

/// Returns the error message for an item of a `set` or `map` list that has no key.
fn missing_key_message(shape: MergeStrategy<'_>) -> String {
    match shape {
        MergeStrategy::Keyed(keys, _) => format!(
            "associative list with keys has an element that omits all key fields [{}] (and doesn't have default values for any key fields)",
            keys.iter().map(|key| format!("{key:?}")).collect::<Vec<_>>().join(" ")
        ),
        _ => "associative list without keys has an element that's a map type".to_owned(),
    }
}

/// Returns the Go type name that a JSON value has when decoded into `interface{}`.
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
