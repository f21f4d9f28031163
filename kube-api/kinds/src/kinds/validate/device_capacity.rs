//! Validates the request policies of a device whose capacity several claims share (DRA).

use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::check::FieldConstraint::{Forbidden, When, With};
use super::{ErrorList, FieldPath, FieldRule, each, has, has_items, is_true, items};

pub(super) const DEVICE: &[FieldRule] = &[
    ("", When(is_shared, &[("capacity[]", With(validate_request_policy))])),
    (
        "",
        When(
            |device| !is_shared(device),
            &[("capacity[].requestPolicy", Forbidden("allowMultipleAllocations must be true"))],
        ),
    ),
];

const MAX_VALID_VALUES: usize = 10;

fn is_shared(device: &Value) -> bool {
    is_true(device, "allowMultipleAllocations")
}

/// Parses a quantity given as a string or an integer.
fn quantity(value: &Value) -> Option<Quantity> {
    match value {
        Value::String(text) => text.parse().ok(),
        other => other.as_i64().map(Quantity::from),
    }
}

/// Validates a `requestPolicy`, which limits requests to either `validValues` or a `validRange`.
fn validate_request_policy(errors: &mut ErrorList, capacity: &Value, path: &FieldPath<'_>) {
    let policy = &capacity["requestPolicy"];
    let path = path.child("requestPolicy");
    let has_values = has_items(policy, "validValues");
    let has_range = has(policy, "validRange");

    if !has_values && !has_range {
        return;
    }
    if has_values && has_range {
        let detail = r#"exactly one policy can be specified, cannot specify "validValues" and "validRange" at the same time"#;
        errors.add(FieldError::forbidden(path, detail));
        return;
    }

    let field = if has_range { "validRange" } else { "validValues" };
    let Some(default) = quantity(&policy["default"]) else {
        errors.add(FieldError::required(path.child("default"), format!("required when {field} is defined")));
        return;
    };

    let total = quantity(&capacity["value"]).unwrap_or(Quantity::from(0));
    if has_range {
        validate_range(errors, &policy[field], &path.child(field), default, total);
    } else {
        validate_values(errors, policy, &path, default, total);
    }
}

/// Validates that `validValues` are ascending, do not exceed the capacity `total`, and include `default`.
fn validate_values(
    errors: &mut ErrorList,
    policy: &Value,
    path: &FieldPath<'_>,
    default: Quantity,
    total: Quantity,
) {
    let values = items(policy, "validValues");
    let list_path = path.child("validValues");
    if values.len() > MAX_VALID_VALUES {
        errors.add(FieldError::too_many(list_path, values.len(), MAX_VALID_VALUES));
        return;
    }

    let mut previous = None;
    for (path, value) in each(policy, path, "validValues") {
        let amount = quantity(value);
        if amount.is_some() && amount == previous {
            errors.add(FieldError::duplicate(path, value.clone()));
        }
        if amount < previous {
            errors.invalid(&path, value, "values must be sorted in ascending order");
        }
        if amount > Some(total) {
            errors.invalid(&path, value, &format!("option is larger than capacity value: {total}"));
        }
        previous = amount;
    }

    if !values.iter().any(|value| quantity(value) == Some(default)) {
        reject(errors, &list_path, default, "default value is not valid according to the requestPolicy");
    }
}

/// Validates that a `validRange` does not exceed the capacity `total`, and includes `default`.
fn validate_range(
    errors: &mut ErrorList,
    range: &Value,
    path: &FieldPath<'_>,
    default: Quantity,
    total: Quantity,
) {
    let min_path = &path.child("min");
    let Some(min) = quantity(&range["min"]) else {
        errors.add(FieldError::required(min_path, "required when validRange is defined"));
        return;
    };
    if min > total {
        reject(errors, min_path, min, &format!("min is larger than capacity value: {total}"));
    }
    if default < min {
        reject(errors, min_path, default, &format!("default is less than min: {min}"));
    }

    let max_path = &path.child("max");
    let max = quantity(&range["max"]);
    if let Some(max) = max {
        if min > max {
            reject(errors, max_path, min, &format!("min is larger than max: {max}"));
        }
        if max > total {
            reject(errors, max_path, max, &format!("max is larger than capacity value: {total}"));
        }
        if default > max {
            reject(errors, max_path, default, &format!("default is more than max: {max}"));
        }
    }

    let step_path = &path.child("step");
    let Some(step) = quantity(&range["step"]) else { return };
    if step.nanos() <= 0 {
        reject(errors, step_path, step, "must be greater than zero");
        return;
    }
    let first_step = min + step;
    if first_step > total {
        let detail = format!("one step {first_step} is larger than capacity value: {total}");
        reject(errors, step_path, step, &detail);
    }
    validate_on_step(errors, step_path, default, min, step);
    if let Some(max) = max {
        validate_on_step(errors, step_path, max, min, step);
    }
}

/// Validates that `amount` is a whole number of steps away from `min`. `step` must be positive.
fn validate_on_step(
    errors: &mut ErrorList,
    path: &FieldPath<'_>,
    amount: Quantity,
    min: Quantity,
    step: Quantity,
) {
    if amount.nanos().saturating_sub(min.nanos()) % step.nanos() != 0 {
        let detail = format!("value is not a multiple of a given step ({step}) from ({min})");
        reject(errors, path, amount, &detail);
    }
}

fn reject(errors: &mut ErrorList, path: &FieldPath<'_>, amount: Quantity, detail: &str) {
    errors.invalid(path, amount.to_string(), detail);
}
