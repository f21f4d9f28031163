//! Validates numbers against `minimum`, `maximum` and `multipleOf`.

use serde_json::{Number, Value};

use super::{SchemaValidationContext, SchemaViolation};
use crate::crd::structural_schema::ValueValidations;

/// Whether two JSON values are equal, comparing numbers by value.
pub(super) fn values_equal(a: &Value, b: &Value) -> bool {
    a == b || a.as_f64().is_some_and(|a| b.as_f64() == Some(a))
}

/// Validates a number. For an integer, the bounds are truncated to integers.
pub(super) fn validate_number(
    context: SchemaValidationContext<'_>,
    validations: &ValueValidations,
    number: &Number,
) -> Vec<SchemaViolation> {
    let value = number.as_f64().unwrap_or_default();
    let is_integer = !number.is_f64();
    let bound = |bound: f64| if is_integer { bound.trunc() } else { bound };
    let mut violations = Vec::new();
    if let Some(factor) = validations.multiple_of.map(bound) {
        if factor <= 0.0 {
            let text = format!("factor MultipleOf declared for {} must be positive: {factor}", context.path);
            let error = kube_api_schema::field::FieldError::invalid(
                context.full_path(context.path),
                factor,
                text.as_str(),
            );
            violations.push(SchemaViolation { error, message: text });
        } else if !is_multiple(number, factor) {
            violations.push(context.invalid(number.clone(), &format!("should be a multiple of {factor}")));
        }
    }
    let bounds = [(validations.maximum, "less", value), (validations.minimum, "greater", -value)];
    for (limit, word, value) in bounds {
        let Some((limit, is_exclusive)) = limit else { continue };
        let limit = bound(limit);
        let signed = if word == "less" { limit } else { -limit };
        if value > signed || (is_exclusive && value == signed) {
            let or_equal = if is_exclusive { "than" } else { "than or equal to" };
            violations.push(context.invalid(number.clone(), &format!("should be {word} {or_equal} {limit}")));
        }
    }
    violations
}

/// Whether `number` is a multiple of `factor`. Floats have a relative tolerance of `2e-9`, since 0.3 / 0.1 is
/// 2.9999999999999996.
fn is_multiple(number: &Number, factor: f64) -> bool {
    if let Some(integer) = number.as_i64() {
        return integer.checked_rem(factor as i64) == Some(0);
    }
    let quotient = number.as_f64().unwrap_or_default() / factor;
    (quotient - quotient.round()).abs() <= 2e-9 * quotient.round().abs()
}
