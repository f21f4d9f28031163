//! Types, texts and formats.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{Complaint, Place, formats};
use crate::crd::node::{Limits, Node};

/// From here on a float does not stand for one integer.
const MAX_EXACT: f64 = 9_007_199_254_740_992.0;

/// The type of a value, and the format that says how it is held.
fn type_of(value: &Value) -> (&'static str, &'static str) {
    match value {
        Value::Null => ("null", ""),
        Value::Bool(_) => ("boolean", ""),
        Value::String(_) => ("string", ""),
        Value::Number(number) if !number.is_i64() => ("number", "float64"),
        Value::Number(_) => ("integer", "int64"),
        Value::Array(_) => ("array", ""),
        Value::Object(_) => ("object", ""),
    }
}

/// What is said of a value of another type.
pub(super) fn mistyped(place: Place<'_>, schema: &Node, value: &Value) -> Option<Complaint> {
    let own = [schema.ty];
    let wanted: &[&str] = match schema.ty {
        _ if schema.is_int_or_string => &["integer", "string"],
        "" => return None,
        _ => &own,
    };
    let (found, held) = type_of(value);
    if value.is_null() {
        return (!schema.is_nullable).then(|| place.mistyped(&wanted.join(","), found));
    }
    let is_whole = value.as_f64().is_some_and(|number| number.fract() == 0.0 && number.abs() < MAX_EXACT);
    let fits = wanted.contains(&found)
        || (found == "number" && is_whole && wanted.contains(&"integer"))
        || (found == "integer" && wanted.contains(&"number"));
    let format = schema.limits.as_deref().map_or("", |limits| limits.format.as_str());
    let is_plain = !matches!(value, Value::String(_) | Value::Array(_));
    if fits {
        None
    } else if is_plain && !format.is_empty() {
        Some(place.mistyped(format, held))
    } else if !is_plain && !format.is_empty() && !wanted.contains(&"number") && !wanted.contains(&"integer") {
        None
    } else {
        Some(place.mistyped(&wanted.join(","), found))
    }
}

/// What is wrong with a text: its length or else its characters, and its format.
pub(super) fn text(place: Place<'_>, limits: &Limits, text: &str) -> Vec<Complaint> {
    let mut found = Vec::new();
    let length = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);
    let (least, most) = limits.length;
    if let Some(most) = most.filter(|most| length > *most) {
        let message = format!("{} in body should be at most {most} chars long", place.path);
        let error = FieldError::too_long(place.whole(place.path), usize::try_from(most).unwrap_or_default());
        found.push(Complaint { error, text: message });
    } else if let Some(least) = least.filter(|least| length < *least) {
        found.push(place.invalid(text, &format!("should be at least {least} chars long")));
    } else if let Some(pattern) = limits.pattern.as_ref().filter(|pattern| !pattern.matches(text)) {
        found.push(place.invalid(text, &format!("should match '{}'", pattern.text)));
    }
    if !formats::fits(&limits.format, text) {
        found.push(place.mistyped(&limits.format, text));
    }
    found
}
