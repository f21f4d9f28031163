//! Validates label selectors.

use kube_api_schema::field::FieldError;
use kube_api_values::selector::LabelSelector;
use serde_json::Value;

use super::{ErrorList, FieldPath, SPEC, each, has_items, names, text};
use crate::kinds::metadata;

/// Validates a `LabelSelector`.
pub(super) fn label_selector(errors: &mut ErrorList, selector: &Value, path: &FieldPath<'_>) {
    errors.0.extend(metadata::validate_labels(selector.get("matchLabels"), &path.child("matchLabels")));
    for (path, expression) in each(selector, path, "matchExpressions") {
        validate_match_expression(errors, expression, &path);
    }
}

fn validate_match_expression(errors: &mut ErrorList, expression: &Value, path: &FieldPath<'_>) {
    let has_values = has_items(expression, "values");
    match text(expression, "operator") {
        "In" | "NotIn" if !has_values => {
            let detail = "must be specified when `operator` is 'In' or 'NotIn'";
            errors.add(FieldError::required(path.child("values"), detail));
        }
        "Exists" | "DoesNotExist" if has_values => {
            let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            errors.add(FieldError::forbidden(path.child("values"), detail));
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        other => errors.invalid(&path.child("operator"), other, "not a valid selector operator"),
    }

    errors.check_format(path, "key", text(expression, "key"), names::label_key);
    for (path, value) in each(expression, path, "values") {
        errors.add_invalid(&path, value, names::label_value(value.as_str().unwrap_or_default()));
    }
}

/// The kind of a workload. Upstream reports an invalid selector differently for each.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum WorkloadKind {
    DaemonSet,
    Deployment,
    Job,
    StatefulSet,
}

impl WorkloadKind {
    /// Returns the name that error messages use.
    fn name(self) -> &'static str {
        match self {
            Self::DaemonSet => "daemonset",
            Self::Deployment => "deployment",
            Self::Job => "job",
            Self::StatefulSet => "statefulset",
        }
    }
}

/// Validates a workload's selector, which is required, must not be empty (except in a Job), and must match the
/// pod template's labels.
pub(super) fn validate_workload_selector(errors: &mut ErrorList, spec: &Value, kind: WorkloadKind) {
    let selector = &spec["selector"];
    let path = &SPEC.child("selector");
    let labels = &spec["template"]["metadata"]["labels"];

    if selector.is_null() {
        // For a `DaemonSet` without a selector, upstream reports only the resulting label mismatch.
        if kind != WorkloadKind::DaemonSet {
            errors.add(FieldError::required(path, ""));
        }
        report_label_mismatch(errors, labels);
        return;
    }

    label_selector(errors, selector, path);
    let Ok(parsed) = LabelSelector::from_object(selector) else {
        match kind {
            WorkloadKind::DaemonSet | WorkloadKind::Job => {}
            WorkloadKind::StatefulSet => errors.invalid(path, selector, ""),
            WorkloadKind::Deployment => errors.invalid(path, selector, "invalid label selector"),
        }
        return;
    };

    if parsed.is_empty() {
        if kind != WorkloadKind::Job {
            errors.invalid(path, selector, &format!("empty selector is invalid for {}", kind.name()));
        }
    } else if !parsed.matches_object(labels) {
        report_label_mismatch(errors, labels);
    }
}

/// Reports that a workload's selector does not match `labels`, the labels of its pod template.
pub(super) fn report_label_mismatch(errors: &mut ErrorList, labels: &Value) {
    let detail = "`selector` does not match template `labels`";
    errors.invalid(&SPEC.child("template.metadata.labels"), labels, detail);
}

/// Validates a plain label map.
pub(super) fn labels(errors: &mut ErrorList, map: &Value, path: &FieldPath<'_>) {
    errors.0.extend(metadata::validate_labels(Some(map), path));
}
