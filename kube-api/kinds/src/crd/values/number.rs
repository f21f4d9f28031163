//! Validates numbers against `minimum`, `maximum` and `multipleOf`.

use kube_api_schema::field::FieldError;
use serde_json::{Number, Value};

use super::{SchemaValidationContext, SchemaViolation};
use crate::crd::structural_schema::{NumericBound, ValueValidations};

/// The relative tolerance of `multipleOf` for floats, which is needed because 0.3 / 0.1 is 2.9999999999999996.
const MULTIPLE_OF_TOLERANCE: f64 = 2e-9;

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
    let mut violations = Vec::new();

    if let Some(factor) = validations.multiple_of {
        let factor = truncate_for(number, factor);
        if factor <= 0.0 {
            let message =
                format!("factor MultipleOf declared for {} must be positive: {factor}", context.path);
            let error = FieldError::invalid(context.full_path(context.path), factor, message.as_str());
            violations.push(SchemaViolation { error, message });
        } else if !is_multiple(number, factor) {
            violations.push(context.invalid(number.clone(), &format!("should be a multiple of {factor}")));
        }
    }

    if let Some(NumericBound { limit, is_exclusive }) = validations.maximum {
        let limit = truncate_for(number, limit);
        if value > limit || (is_exclusive && value == limit) {
            let relation = if is_exclusive { "less than" } else { "less than or equal to" };
            violations.push(context.invalid(number.clone(), &format!("should be {relation} {limit}")));
        }
    }

    if let Some(NumericBound { limit, is_exclusive }) = validations.minimum {
        let limit = truncate_for(number, limit);
        if value < limit || (is_exclusive && value == limit) {
            let relation = if is_exclusive { "greater than" } else { "greater than or equal to" };
            violations.push(context.invalid(number.clone(), &format!("should be {relation} {limit}")));
        }
    }
    violations
}

/// Truncates a bound or factor if it is applied to an integer.
fn truncate_for(number: &Number, bound: f64) -> f64 {
    if number.is_f64() { bound } else { bound.trunc() }
}

fn is_multiple(number: &Number, factor: f64) -> bool {
    if let Some(integer) = number.as_i64() {
        return integer.checked_rem(factor as i64) == Some(0);
    }

    let quotient = number.as_f64().unwrap_or_default() / factor;
    (quotient - quotient.round()).abs() <= MULTIPLE_OF_TOLERANCE * quotient.round().abs()
}
