//! Validates label selectors.

use kube_api_schema::field::FieldError;
use kube_api_values::selector::LabelSelector;
use serde_json::Value;

use super::{ErrorList, FieldPath, SPEC, each, names, text};
use crate::kinds::metadata;

/// Validates a `LabelSelector`.
pub(super) fn label_selector(errors: &mut ErrorList, selector: &Value, path: &FieldPath<'_>) {
    errors.0.extend(metadata::validate_labels(selector.get("matchLabels"), &path.child("matchLabels")));
    for (path, expression) in each(selector, path, "matchExpressions") {
        let values = expression.get("values").and_then(Value::as_array).map_or(0, Vec::len);
        match text(expression, "operator") {
            "In" | "NotIn" if values == 0 => {
                let detail = "must be specified when `operator` is 'In' or 'NotIn'";
                errors.add(FieldError::required(path.child("values"), detail));
            }
            "Exists" | "DoesNotExist" if values > 0 => {
                let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                errors.add(FieldError::forbidden(path.child("values"), detail));
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            other => {
                errors.add(FieldError::invalid(
                    path.child("operator"),
                    other,
                    "not a valid selector operator",
                ));
            }
        }
        errors.check_format(&path, "key", text(expression, "key"), names::label_key);
        for (path, value) in each(expression, &path, "values") {
            errors.add_invalid(&path, value, names::label_value(value.as_str().unwrap_or_default()));
        }
    }
}

/// Validates a workload's selector, which is required, must not be empty, and must match the pod template's
/// labels. `kind` appears in error messages.
pub(super) fn validate_workload_selector(errors: &mut ErrorList, spec: &Value, kind: &str) {
    let selector = &spec["selector"];
    let path = &SPEC.child("selector");
    // For a `DaemonSet` without a selector, upstream reports only the resulting label mismatch.
    if selector.is_null() && kind != "daemonset" {
        errors.add(FieldError::required(path, ""));
    }
    label_selector(errors, selector, path);
    let parsed = Some(selector).filter(|selector| !selector.is_null()).map(LabelSelector::from_object);
    let labels = &spec["template"]["metadata"]["labels"];
    match (parsed, kind) {
        (Some(Err(_)), "daemonset" | "job") => {}
        (Some(Err(_)), "statefulset") => errors.ensure(path, selector, false, ""),
        (Some(Err(_)), _) => errors.ensure(path, selector, false, "invalid label selector"),
        (Some(Ok(parsed)), _) if parsed.is_empty() => {
            errors.ensure(path, selector, kind == "job", &format!("empty selector is invalid for {kind}"))
        }
        (Some(Ok(parsed)), _) if parsed.matches_object(labels) => {}
        _ => errors.ensure(&SPEC.child("template.metadata.labels"), labels, false, MISMATCH),
    }
}

const MISMATCH: &str = "`selector` does not match template `labels`";

/// Validates a plain label map.
pub(super) fn labels(errors: &mut ErrorList, map: &Value, path: &FieldPath<'_>) {
    errors.0.extend(metadata::validate_labels(Some(map), path));
}
