//! What pods can be a member of: classes of priority and runtimes, and groups that keep some members.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::{Value, json};

use super::check::Check::{Called, Frozen, Immutable, OneOf, Text, With};
use super::requirements::{Owner, requirements};
use super::workload::{int_or_percent, not_above_all};
use super::{Errors, Line, Path, Reach, each, label_selector, names, number, pod_spec, pod_update, selector};

pub(super) const PRIORITY: &[Line] = &[
    ("", With(priority_class)),
    ("value", Frozen("may not be changed in an update.")),
    ("preemptionPolicy", OneOf(&["PreemptLowerPriority", "Never"])),
    ("preemptionPolicy", Immutable),
];

pub(super) const RUNTIME: &[Line] = &[
    ("handler", Text(names::dns1123_label)),
    ("handler", Immutable),
    ("overhead.podFixed", Called("", &With(overhead))),
    ("scheduling.nodeSelector", With(selector::labels)),
    ("scheduling", With(tolerations)),
];

/// Priorities that Kubernetes itself uses.
const SYSTEM_PRIORITIES: [(&str, i64); 2] =
    [("system-node-critical", 2_000_001_000), ("system-cluster-critical", 2_000_000_000)];
const MAX_PRIORITY: i64 = 1_000_000_000;

fn priority_class(errors: &mut Errors, class: &Value, _: &Path<'_>) {
    let name = class.at("/metadata/name").and_then(Value::as_str).unwrap_or_default();
    let value = number(class, "value").unwrap_or_default();
    if !name.starts_with("system-") {
        if value > MAX_PRIORITY {
            let detail = format!("maximum allowed value of a user defined priority is {MAX_PRIORITY}");
            errors.add(FieldError::forbidden("value", detail));
        }
        return;
    }
    let reason = match SYSTEM_PRIORITIES.iter().find(|(known, _)| *known == name) {
        None => format!("{name} is not a known system priority class"),
        Some((_, known)) if *known != value => format!("value of {name} PriorityClass must be {known}"),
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

/// What a runtime takes for itself.
pub(super) fn overhead(errors: &mut Errors, amounts: &Value, path: &Path<'_>) {
    requirements(errors, &json!({"limits": amounts}), path, &Owner::Container(&BTreeSet::new()));
}

fn tolerations(errors: &mut Errors, scheduling: &Value, path: &Path<'_>) {
    // Upstream names the list twice.
    pod_spec::tolerations(errors, scheduling, &path.to("tolerations"));
    let mut seen = BTreeSet::new();
    for (path, toleration) in each(scheduling, path, "tolerations") {
        if !seen.insert(pod_update::tolerated(toleration)) {
            errors.add(FieldError::duplicate(path, toleration.clone()));
        }
    }
}

pub(super) fn disruption_budget(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    const FIELDS: [&str; 4] = ["minAvailable", "selector", "maxUnavailable", "unhealthyPodEvictionPolicy"];
    let bounds = ["minAvailable", "maxUnavailable"].map(|key| (key, spec.get(key)));
    if bounds.iter().all(|(_, bound)| bound.is_some()) {
        let detail = "minAvailable and maxUnavailable cannot be both set";
        errors.add(FieldError::invalid_struct(path, &FIELDS, spec, detail));
    }
    for (key, bound) in bounds.into_iter().filter_map(|(key, bound)| Some((key, bound?))) {
        int_or_percent(errors, bound, &path.to(key));
        not_above_all(errors, bound, &path.to(key));
    }
    if let Some(selector) = spec.get("selector") {
        label_selector(errors, selector, &path.to("selector"));
    }
    errors.one_of_if_given(spec, path, "unhealthyPodEvictionPolicy", &["AlwaysAllow", "IfHealthyBudget"]);
}
