//! Numbers.

use serde_json::{Number, Value};

use super::{Complaint, Place};
use crate::crd::node::Limits;

/// Whether two values are the same, however a number is written.
pub(super) fn is_same(a: &Value, b: &Value) -> bool {
    a == b || a.as_f64().is_some_and(|a| b.as_f64() == Some(a))
}

/// What is wrong with a number. Whole numbers are compared with whole bounds.
pub(super) fn check(place: Place<'_>, limits: &Limits, number: &Number) -> Vec<Complaint> {
    let (value, is_whole) = (number.as_f64().unwrap_or_default(), !number.is_f64());
    let bound = |bound: f64| if is_whole { bound.trunc() } else { bound };
    let mut found = Vec::new();
    if let Some(factor) = limits.multiple_of.map(bound) {
        if factor <= 0.0 {
            let text = format!("factor MultipleOf declared for {} must be positive: {factor}", place.path);
            let error =
                kube_api_schema::field::FieldError::invalid(place.whole(place.path), factor, text.as_str());
            found.push(Complaint { error, text });
        } else if !is_multiple(number, factor) {
            found.push(place.invalid(number.clone(), &format!("should be a multiple of {factor}")));
        }
    }
    let bounds = [(limits.maximum, "less", value), (limits.minimum, "greater", -value)];
    for (limit, word, value) in bounds {
        let Some((limit, is_exclusive)) = limit else { continue };
        let limit = bound(limit);
        let signed = if word == "less" { limit } else { -limit };
        if value > signed || (is_exclusive && value == signed) {
            let or_equal = if is_exclusive { "than" } else { "than or equal to" };
            found.push(place.invalid(number.clone(), &format!("should be {word} {or_equal} {limit}")));
        }
    }
    found
}

/// Quotients of fractions count as whole within a billionth, since 0.3 / 0.1 is 2.9999999999999996.
fn is_multiple(number: &Number, factor: f64) -> bool {
    if let Some(whole) = number.as_i64() {
        return whole.checked_rem(factor as i64) == Some(0);
    }
    let quotient = number.as_f64().unwrap_or_default() / factor;
    (quotient - quotient.round()).abs() <= 2e-9 * quotient.round().abs()
}
