//! Validates a value's type, and a string's length, pattern and format.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{SchemaValidationContext, SchemaViolation, formats};
use crate::crd::structural_schema::{StructuralSchema, ValueValidations};

/// 2^53: from this magnitude on, an `f64` cannot represent every integer.
const MAX_EXACT_INTEGER: f64 = 9_007_199_254_740_992.0;

/// Returns a JSON value's OpenAPI type, and the format of its Go representation.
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

/// Returns a violation if the value does not have the schema's type.
pub(super) fn validate_type(
    context: SchemaValidationContext<'_>,
    schema: &StructuralSchema,
    value: &Value,
) -> Option<SchemaViolation> {
    let own = [schema.ty];
    let expected: &[&str] = match schema.ty {
        _ if schema.is_int_or_string => &["integer", "string"],
        "" => return None,
        _ => &own,
    };
    let (actual, actual_format) = type_of(value);
    if value.is_null() {
        return (!schema.is_nullable).then(|| context.type_violation(&expected.join(","), actual));
    }
    let is_integer =
        value.as_f64().is_some_and(|number| number.fract() == 0.0 && number.abs() < MAX_EXACT_INTEGER);
    let fits = expected.contains(&actual)
        || (actual == "number" && is_integer && expected.contains(&"integer"))
        || (actual == "integer" && expected.contains(&"number"));
    let format = schema.validations.as_deref().map_or("", |limits| limits.format.as_str());
    let is_plain = !matches!(value, Value::String(_) | Value::Array(_));
    if fits {
        None
    } else if is_plain && !format.is_empty() {
        Some(context.type_violation(format, actual_format))
    } else if !is_plain
        && !format.is_empty()
        && !expected.contains(&"number")
        && !expected.contains(&"integer")
    {
        None
    } else {
        Some(context.type_violation(&expected.join(","), actual))
    }
}

/// Validates a string's length, or its pattern if the length is valid, and its format.
pub(super) fn validate_string(
    context: SchemaValidationContext<'_>,
    limits: &ValueValidations,
    text: &str,
) -> Vec<SchemaViolation> {
    let mut violations = Vec::new();
    let length = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);
    let (min, max) = limits.length;
    if let Some(max) = max.filter(|max| length > *max) {
        let message = format!("{} in body should be at most {max} chars long", context.path);
        let error =
            FieldError::too_long(context.full_path(context.path), usize::try_from(max).unwrap_or_default());
        violations.push(SchemaViolation { error, message });
    } else if let Some(min) = min.filter(|min| length < *min) {
        violations.push(context.invalid(text, &format!("should be at least {min} chars long")));
    } else if let Some(pattern) = limits.pattern.as_ref().filter(|pattern| !pattern.matches(text)) {
        violations.push(context.invalid(text, &format!("should match '{}'", pattern.text)));
    }
    if !formats::is_valid(&limits.format, text) {
        violations.push(context.type_violation(&limits.format, text));
    }
    violations
}
