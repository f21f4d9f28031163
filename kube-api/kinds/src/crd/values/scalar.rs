//! Validates a value's type, and a string's length, pattern and format.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{SchemaValidationContext, SchemaViolation, formats};
use crate::crd::structural_schema::{StructuralSchema, ValueValidations};

/// 2^53: from this magnitude on, an `f64` cannot represent every integer.
const MAX_EXACT_INTEGER: f64 = 9_007_199_254_740_992.0;

/// Returns a violation if the value does not have the schema's type.
pub(super) fn validate_type(
    context: SchemaValidationContext<'_>,
    schema: &StructuralSchema,
    value: &Value,
) -> Option<SchemaViolation> {
    let expected: &[&str] = if schema.is_int_or_string {
        &["integer", "string"]
    } else if schema.ty.is_empty() {
        return None;
    } else {
        std::slice::from_ref(&schema.ty)
    };
    let (actual, actual_format) = type_of(value);

    if value.is_null() {
        if schema.is_nullable {
            return None;
        }
        return Some(context.type_violation(&expected.join(","), actual));
    }

    // JSON has one type of number, so `1.0` is an integer and `1` is a number.
    let has_expected_type = expected.contains(&actual)
        || (actual == "number" && is_whole_number(value) && expected.contains(&"integer"))
        || (actual == "integer" && expected.contains(&"number"));
    if has_expected_type {
        return None;
    }

    if let Some(validations) = &schema.validations
        && !validations.format.is_empty()
    {
        // With a `format`, the message compares formats instead of types, except for strings and arrays.
        if !matches!(value, Value::String(_) | Value::Array(_)) {
            return Some(context.type_violation(&validations.format, actual_format));
        }

        // A string or an array passes for any type with a `format`, unless that type is numeric.
        let expects_number = expected.contains(&"number") || expected.contains(&"integer");
        if !expects_number {
            return None;
        }
    }
    Some(context.type_violation(&expected.join(","), actual))
}

/// Validates a string's length, or its pattern if the length is valid, and its format.
pub(super) fn validate_string(
    context: SchemaValidationContext<'_>,
    validations: &ValueValidations,
    text: &str,
) -> Vec<SchemaViolation> {
    let mut violations = Vec::new();
    let length = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);

    if let Some(max) = validations.length.max
        && length > max
    {
        let message = format!("{} in body should be at most {max} chars long", context.path);
        let error =
            FieldError::too_long(context.full_path(context.path), usize::try_from(max).unwrap_or_default());
        violations.push(SchemaViolation { error, message });
    } else if let Some(min) = validations.length.min
        && length < min
    {
        violations.push(context.invalid(text, &format!("should be at least {min} chars long")));
    } else if let Some(pattern) = &validations.pattern
        && !pattern.matches(text)
    {
        violations.push(context.invalid(text, &format!("should match '{}'", pattern.text)));
    }

    if !formats::is_valid(&validations.format, text) {
        violations.push(context.type_violation(&validations.format, text));
    }
    violations
}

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

fn is_whole_number(value: &Value) -> bool {
    value.as_f64().is_some_and(|number| number.fract() == 0.0 && number.abs() < MAX_EXACT_INTEGER)
}
