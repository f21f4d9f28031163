//! Validates the request policies of a device whose capacity several claims share (DRA).

use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::check::FieldConstraint::{Forbidden, When, With};
use super::{ErrorList, FieldPath, FieldRule, each, has, is_true, items};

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

fn quantity(value: &Value) -> Option<Quantity> {
    value.as_str().map_or_else(|| value.as_i64().map(Quantity::from), |text| text.parse().ok())
}

fn validate_request_policy(errors: &mut ErrorList, capacity: &Value, path: &FieldPath<'_>) {
    let policy = &capacity["requestPolicy"];
    let path = path.child("requestPolicy");
    let total = quantity(&capacity["value"]).unwrap_or(Quantity::from(0));
    let field = match (items(policy, "validValues").is_empty(), has(policy, "validRange")) {
        (true, false) => return,
        (true, true) => "validRange",
        (false, false) => "validValues",
        (false, true) => {
            let detail = r#"exactly one policy can be specified, cannot specify "validValues" and "validRange" at the same time"#;
            return errors.add(FieldError::forbidden(path, detail));
        }
    };
    let Some(default) = quantity(&policy["default"]) else {
        return errors
            .add(FieldError::required(path.child("default"), format!("required when {field} is defined")));
    };
    if field == "validRange" {
        validate_range(errors, &policy[field], &path.child(field), default, total);
    } else {
        validate_values(errors, policy, &path, default, total);
    }
}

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
        return errors.add(FieldError::too_many(list_path, values.len(), MAX_VALID_VALUES));
    }
    let mut previous = None;
    for (path, value) in each(policy, path, "validValues") {
        let amount = quantity(value);
        if amount.is_some() && amount == previous {
            errors.add(FieldError::duplicate(path, value.clone()));
        }
        errors.ensure(&path, value, previous <= amount, "values must be sorted in ascending order");
        errors.ensure(
            &path,
            value,
            amount <= Some(total),
            &format!("option is larger than capacity value: {total}"),
        );
        previous = amount;
    }
    let is_listed = values.iter().any(|value| quantity(value) == Some(default));
    errors.ensure(
        &list_path,
        default.to_string(),
        is_listed,
        "default value is not valid according to the requestPolicy",
    );
}

fn validate_range(
    errors: &mut ErrorList,
    range: &Value,
    path: &FieldPath<'_>,
    default: Quantity,
    total: Quantity,
) {
    let [min, max, step] = ["min", "max", "step"].map(|key| quantity(&range[key]));
    let Some(min) = min else {
        return errors.add(FieldError::required(path.child("min"), "required when validRange is defined"));
    };
    let mut ensure = |field: &str, shown: Quantity, is_valid: bool, detail: String| {
        errors.ensure(&path.child(field), shown.to_string(), is_valid, &detail);
    };
    ensure("min", min, min <= total, format!("min is larger than capacity value: {total}"));
    ensure("min", default, min <= default, format!("default is less than min: {min}"));
    if let Some(max) = max {
        ensure("max", min, min <= max, format!("min is larger than max: {max}"));
        ensure("max", max, max <= total, format!("max is larger than capacity value: {total}"));
        ensure("max", default, default <= max, format!("default is more than max: {max}"));
    }
    let Some(step) = step else { return };
    if step.nanos() <= 0 {
        return ensure("step", step, false, "must be greater than zero".to_owned());
    }
    let first = min + step;
    ensure("step", step, first <= total, format!("one step {first} is larger than capacity value: {total}"));
    for amount in [Some(default), max].into_iter().flatten() {
        let is_on_step = amount.nanos().saturating_sub(min.nanos()) % step.nanos() == 0;
        ensure(
            "step",
            amount,
            is_on_step,
            format!("value is not a multiple of a given step ({step}) from ({min})"),
        );
    }
}
