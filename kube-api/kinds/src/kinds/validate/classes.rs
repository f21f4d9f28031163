//! Validates PriorityClasses, RuntimeClasses and PodDisruptionBudgets.

use std::collections::BTreeSet;

use kube_api_schema::field::{FieldError, invalid_struct};
use serde_json::{Value, json};

use super::check::FieldConstraint::{ForbidChange, Immutable, OneOf, ReportAs, StrictFormat, With};
use super::requirements::{ResourceRequirementsLevel, validate_resource_requirements};
use super::workload::{validate_at_most_100_percent, validate_int_or_percent};
use super::{
    ErrorList, FieldPath, FieldRule, JsonLookupExt, each, label_selector, names, number, pod_spec,
    pod_update, selector,
};

pub(super) const PRIORITY_CLASS: &[FieldRule] = &[
    ("", With(validate_priority_class)),
    ("value", ForbidChange("may not be changed in an update.")),
    ("preemptionPolicy", OneOf(&["PreemptLowerPriority", "Never"])),
    ("preemptionPolicy", Immutable),
];

pub(super) const RUNTIME_CLASS: &[FieldRule] = &[
    ("handler", StrictFormat(names::dns1123_label)),
    ("handler", Immutable),
    ("overhead.podFixed", ReportAs("", &With(validate_overhead))),
    ("scheduling.nodeSelector", With(selector::labels)),
    ("scheduling", With(validate_scheduling_tolerations)),
];

/// The built-in system PriorityClasses and their values.
const SYSTEM_PRIORITIES: [(&str, i64); 2] =
    [("system-node-critical", 2_000_001_000), ("system-cluster-critical", 2_000_000_000)];
const MAX_USER_PRIORITY: i64 = 1_000_000_000;

fn validate_priority_class(errors: &mut ErrorList, class: &Value, _: &FieldPath<'_>) {
    let name = class.at("/metadata/name").and_then(Value::as_str).unwrap_or_default();
    let value = number(class, "value").unwrap_or_default();
    if !name.starts_with("system-") {
        if value > MAX_USER_PRIORITY {
            let detail = format!("maximum allowed value of a user defined priority is {MAX_USER_PRIORITY}");
            errors.add(FieldError::forbidden("value", detail));
        }
        return;
    }
    let reason = match SYSTEM_PRIORITIES.iter().find(|(system, _)| *system == name) {
        None => format!("{name} is not a known system priority class"),
        Some((_, system)) if *system != value => format!("value of {name} PriorityClass must be {system}"),
        Some(_) if class.get("globalDefault") == Some(&Value::Bool(true)) => {
            format!("globalDefault of {name} PriorityClass must be false")
        }
        Some(_) => return,
    };
    let detail = format!(
        "priority class names with 'system-' prefix are reserved for system use only. error: {reason}"
    );
    errors.add(FieldError::forbidden("metadata.name", detail));
}

/// Validates the pod overhead of a RuntimeClass or pod.
pub(super) fn validate_overhead(errors: &mut ErrorList, amounts: &Value, path: &FieldPath<'_>) {
    validate_resource_requirements(
        errors,
        &json!({"limits": amounts}),
        path,
        &ResourceRequirementsLevel::Container(&BTreeSet::new()),
    );
}

fn validate_scheduling_tolerations(errors: &mut ErrorList, scheduling: &Value, path: &FieldPath<'_>) {
    // Upstream's field path has `tolerations` twice.
    pod_spec::validate_tolerations(errors, scheduling, &path.child("tolerations"));
    let mut seen = BTreeSet::new();
    for (path, toleration) in each(scheduling, path, "tolerations") {
        if !seen.insert(pod_update::toleration_identity(toleration)) {
            errors.add(FieldError::duplicate(path, toleration.clone()));
        }
    }
}

pub(super) fn validate_disruption_budget(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    const FIELDS: [&str; 4] = ["minAvailable", "selector", "maxUnavailable", "unhealthyPodEvictionPolicy"];

    if spec.get("minAvailable").is_some() && spec.get("maxUnavailable").is_some() {
        let detail = "minAvailable and maxUnavailable cannot be both set";
        errors.add(invalid_struct(path, &FIELDS, spec, detail));
    }
    for key in ["minAvailable", "maxUnavailable"] {
        if let Some(bound) = spec.get(key) {
            validate_int_or_percent(errors, bound, &path.child(key));
            validate_at_most_100_percent(errors, bound, &path.child(key));
        }
    }

    if let Some(selector) = spec.get("selector") {
        label_selector(errors, selector, &path.child("selector"));
    }
    errors.one_of_if_set(spec, path, "unhealthyPodEvictionPolicy", &["AlwaysAllow", "IfHealthyBudget"]);
}
