//! From 1.36 on the format of a number bounds its values.

use serde_json::Value;

/// A type and a format, with the least and the greatest value.
const RANGES: [(&str, &str, f64, f64); 3] = [
    ("integer", "int32", i32::MIN as f64, i32::MAX as f64),
    ("integer", "int64", i64::MIN as f64, i64::MAX as f64),
    ("number", "float", f32::MIN as f64, f32::MAX as f64),
];

/// Writes the ranges of formats into a schema as `minimum` and `maximum`, where its own are wider.
pub(super) fn bound(schema: &mut Value) {
    let Value::Object(map) = schema else { return };
    let is = |key: &str, word: &str| map.get(key).is_some_and(|given| given == word);
    if let Some(&(.., least, most)) =
        RANGES.iter().find(|(ty, format, ..)| is("type", ty) && is("format", format))
    {
        for (key, limit, sign) in [("minimum", least, -1.0), ("maximum", most, 1.0)] {
            if map.get(key).and_then(Value::as_f64).is_none_or(|own| own * sign > limit * sign) {
                map.insert(key.to_owned(), limit.into());
            }
        }
    }
    for (key, inner) in map {
        match (key.as_str(), inner) {
            ("properties", Value::Object(properties)) => properties.values_mut().for_each(bound),
            ("items" | "additionalProperties", inner) => bound(inner),
            _ => {}
        }
    }
}
