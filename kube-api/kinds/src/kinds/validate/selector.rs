//! Selectors of labels.

use kube_api_schema::field::FieldError;
use kube_api_schema::selector::LabelSelector;
use serde_json::Value;

use super::{Errors, Path, SPEC, each, names, text};
use crate::kinds::metadata;

/// A `LabelSelector` object.
pub(super) fn label_selector(errors: &mut Errors, selector: &Value, path: &Path<'_>) {
    errors.0.extend(metadata::labels(selector.get("matchLabels"), &path.to("matchLabels")));
    for (path, expression) in each(selector, path, "matchExpressions") {
        let values = expression.get("values").and_then(Value::as_array).map_or(0, Vec::len);
        match text(expression, "operator") {
            "In" | "NotIn" if values == 0 => {
                let detail = "must be specified when `operator` is 'In' or 'NotIn'";
                errors.add(FieldError::required(path.to("values"), detail));
            }
            "Exists" | "DoesNotExist" if values > 0 => {
                let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                errors.add(FieldError::forbidden(path.to("values"), detail));
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            other => {
                errors.add(FieldError::invalid(path.to("operator"), other, "not a valid selector operator"));
            }
        }
        errors.format(&path, "key", text(expression, "key"), names::label_key);
        for (path, value) in each(expression, &path, "values") {
            errors.complaints(&path, value, names::label_value(value.as_str().unwrap_or_default()));
        }
    }
}

/// A selector that must be there, must not be empty, and must select the template's labels. `kind` is for the messages.
pub(super) fn selector_of_template(errors: &mut Errors, spec: &Value, kind: &str) {
    let (selector, path) = (&spec["selector"], &SPEC.to("selector"));
    // Of a daemon set upstream says only what follows from it.
    if selector.is_null() && kind != "daemonset" {
        errors.add(FieldError::required(path, ""));
    }
    label_selector(errors, selector, path);
    let parsed = Some(selector).filter(|selector| !selector.is_null()).map(LabelSelector::from_object);
    let labels = &spec["template"]["metadata"]["labels"];
    match (parsed, kind) {
        (Some(Err(_)), "daemonset" | "job") => {}
        (Some(Err(_)), "statefulset") => errors.must(path, selector, false, ""),
        (Some(Err(_)), _) => errors.must(path, selector, false, "invalid label selector"),
        (Some(Ok(parsed)), _) if parsed.is_empty() => {
            errors.must(path, selector, kind == "job", &format!("empty selector is invalid for {kind}"))
        }
        (Some(Ok(parsed)), _) if parsed.matches_object(labels) => {}
        _ => errors.must(&SPEC.to("template.metadata.labels"), labels, false, MISMATCH),
    }
}

const MISMATCH: &str = "`selector` does not match template `labels`";

/// A plain map of labels.
pub(super) fn labels(errors: &mut Errors, map: &Value, path: &Path<'_>) {
    errors.0.extend(metadata::labels(Some(map), path));
}
