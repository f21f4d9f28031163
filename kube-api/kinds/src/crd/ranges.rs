//! From Kubernetes 1.36, a numeric `format` such as `int32` limits the range of values.

use std::ops::RangeInclusive;

use serde_json::{Map, Value};

/// Narrows the `minimum` and `maximum` in a schema and its subschemas to the range of their `format`.
pub(crate) fn apply_format_ranges(schema: &mut Value) {
    let Value::Object(schema) = schema else { return };

    if let Some(range) = format_range(schema) {
        let (min, max) = range.into_inner();
        if schema.get("minimum").and_then(Value::as_f64).is_none_or(|declared| declared < min) {
            schema.insert("minimum".to_owned(), min.into());
        }
        if schema.get("maximum").and_then(Value::as_f64).is_none_or(|declared| declared > max) {
            schema.insert("maximum".to_owned(), max.into());
        }
    }

    for (keyword, value) in schema {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(properties)) => {
                for property in properties.values_mut() {
                    apply_format_ranges(property);
                }
            }
            ("items" | "additionalProperties", subschema) => apply_format_ranges(subschema),
            _ => {}
        }
    }
}

/// Returns the range of a schema's `type` and `format`, if they limit it.
fn format_range(schema: &Map<String, Value>) -> Option<RangeInclusive<f64>> {
    let ty = schema.get("type")?.as_str()?;
    let format = schema.get("format")?.as_str()?;

    match (ty, format) {
        ("integer", "int32") => Some(f64::from(i32::MIN)..=f64::from(i32::MAX)),
        ("integer", "int64") => Some(i64::MIN as f64..=i64::MAX as f64),
        ("number", "float") => Some(f64::from(f32::MIN)..=f64::from(f32::MAX)),
        _ => None,
    }
}
