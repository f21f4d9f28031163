//! From Kubernetes 1.36, a numeric `format` such as `int32` limits the range of values.

use serde_json::Value;

/// Each OpenAPI type and format, with its minimum and maximum value.
const FORMAT_RANGES: [(&str, &str, f64, f64); 3] = [
    ("integer", "int32", i32::MIN as f64, i32::MAX as f64),
    ("integer", "int64", i64::MIN as f64, i64::MAX as f64),
    ("number", "float", f32::MIN as f64, f32::MAX as f64),
];

/// Narrows the `minimum` and `maximum` in a schema and its subschemas to the range of their `format`.
pub(crate) fn apply_format_ranges(schema: &mut Value) {
    let Value::Object(map) = schema else { return };
    let is = |key: &str, word: &str| map.get(key).is_some_and(|given| given == word);
    if let Some(&(.., min, max)) =
        FORMAT_RANGES.iter().find(|(ty, format, ..)| is("type", ty) && is("format", format))
    {
        for (key, limit, sign) in [("minimum", min, -1.0), ("maximum", max, 1.0)] {
            if map.get(key).and_then(Value::as_f64).is_none_or(|declared| declared * sign > limit * sign) {
                map.insert(key.to_owned(), limit.into());
            }
        }
    }
    for (key, inner) in map {
        match (key.as_str(), inner) {
            ("properties", Value::Object(properties)) => {
                properties.values_mut().for_each(apply_format_ranges)
            }
            ("items" | "additionalProperties", inner) => apply_format_ranges(inner),
            _ => {}
        }
    }
}
