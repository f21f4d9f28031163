//! Validates a Job's status, regardless of which controller manages the Job.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{
    AtMost, Invalid, NonDecreasing, NotAbove, NotNegative, Required, Satisfies, Update, When, With,
};
use super::{
    ErrorList, FieldConstraint, FieldPath, FieldRule, each, has, indexed_job, is_true, items, number, text,
};

pub(super) const STATUS: &[FieldRule] = &[
    ("status.active|succeeded|failed|ready|terminating", NotNegative),
    ("status.uncountedTerminatedPods", With(validate_uncounted_pods)),
    ("status", When(|status| has_condition(status, "Complete"), WHEN_COMPLETE)),
    ("status", When(|status| !has_condition(status, "Complete"), &[("completionTime", REQUIRES_COMPLETE)])),
    ("status", With(validate_conditions)),
    ("status", When(is_finished, WHEN_FINISHED)),
    ("", With(validate_times)),
    ("", With(validate_index_lists)),
    (
        "status.ready",
        When(Value::is_number, &[("", NotAbove("active", "cannot set more ready pods than active"))]),
    ),
    ("", Update(validate_irreversible_fields)),
    ("status.failed", NonDecreasing("cannot decrease the failed counter")),
    ("", When(|job| !is_elastic(&job["spec"]), &[("status.succeeded", SUCCEEDED_NON_DECREASING)])),
];

const SUCCEEDED_NON_DECREASING: FieldConstraint = NonDecreasing("cannot decrease the succeeded counter");
const REQUIRES_COMPLETE: FieldConstraint =
    Invalid("cannot set completionTime when there is no Complete=True condition");
const WHEN_COMPLETE: &[FieldRule] =
    &[("completionTime", Required("completionTime is required for Complete jobs"))];
const WHEN_FINISHED: &[FieldRule] = &[
    ("active", AtMost(0, "active>0 is invalid for finished job")),
    (
        "uncountedTerminatedPods",
        Satisfies(|pods| !has(pods, "succeeded") && !has(pods, "failed"), "must be empty for finished job"),
    ),
    ("terminating", AtMost(0, "terminating>0 is invalid for finished job")),
];

/// The pairs of Job conditions that must not both be true.
const EXCLUSIVE_CONDITIONS: [(&str, &str); 4] = [
    ("Complete", "Failed"),
    ("Complete", "FailureTarget"),
    ("SuccessCriteriaMet", "Failed"),
    ("SuccessCriteriaMet", "FailureTarget"),
];
/// Each terminal Job condition, with the interim condition that must precede it.
const TERMINAL_CONDITIONS: [(&str, &str); 2] =
    [("Failed", "FailureTarget"), ("Complete", "SuccessCriteriaMet")];

/// Whether a Job's status has a condition of this type that is true.
pub(super) fn has_condition(status: &Value, ty: &str) -> bool {
    items(status, "conditions")
        .iter()
        .any(|condition| condition["type"] == ty && condition["status"] == "True")
}

fn is_finished(status: &Value) -> bool {
    has_condition(status, "Complete") || has_condition(status, "Failed")
}

/// Whether `status.succeeded` may decrease: scaling down an elastic indexed Job removes succeeded indexes.
fn is_elastic(spec: &Value) -> bool {
    spec["completionMode"] == "Indexed" && spec["completions"] == spec["parallelism"]
}

fn conditions_error(detail: String) -> FieldError {
    FieldError { value: None, ..FieldError::invalid("status.conditions", "", detail) }
}

fn validate_conditions(errors: &mut ErrorList, status: &Value, _: &FieldPath<'_>) {
    for (one, other) in EXCLUSIVE_CONDITIONS {
        if has_condition(status, one) && has_condition(status, other) {
            errors.add(conditions_error(format!("cannot set {one}=True and {other}=true conditions")));
        }
    }
    for (terminal, interim) in TERMINAL_CONDITIONS {
        if has_condition(status, terminal) && !has_condition(status, interim) {
            let detail = format!("cannot set {terminal}=True condition without the {interim}=true condition");
            errors.add(conditions_error(detail));
        }
    }
}

fn validate_uncounted_pods(errors: &mut ErrorList, pods: &Value, path: &FieldPath<'_>) {
    let mut seen = BTreeSet::new();
    for (path, uid) in each(pods, path, "succeeded").chain(each(pods, path, "failed")) {
        if uid == "" {
            errors.invalid(&path, uid, "must not be empty");
        } else if !seen.insert(uid.as_str()) {
            errors.add(FieldError::duplicate(path, uid.clone()));
        }
    }
}

fn validate_times(errors: &mut ErrorList, job: &Value, path: &FieldPath<'_>) {
    // Timestamps are normalized by this point, so they can be compared as strings.
    let start = text(&job["status"], "startTime");
    let end = text(&job["status"], "completionTime");
    let detail = "must be equal to or after `startTime`";
    errors.ensure(&path.child("status.completionTime"), end, end.is_empty() || start <= end, detail);
    if start.is_empty() && is_finished(&job["status"]) && !is_true(&job["spec"], "suspend") {
        errors.add(FieldError::required("status.startTime", "startTime is required for finished job"));
    }
}

/// Validates `completedIndexes` and `failedIndexes`.
fn validate_index_lists(errors: &mut ErrorList, job: &Value, path: &FieldPath<'_>) {
    let spec = &job["spec"];
    let path = &path.child("status");

    if let Some(list) = job["status"]["completedIndexes"].as_str() {
        validate_index_list(errors, spec, path, "completedIndexes", list);
        if spec["completionMode"] != "Indexed" {
            let detail = "cannot set non-empty completedIndexes when non-indexed completion mode";
            errors.invalid(&path.child("completedIndexes"), list, detail);
        }
    }

    if let Some(list) = job["status"]["failedIndexes"].as_str() {
        if has(spec, "backoffLimitPerIndex") {
            validate_index_list(errors, spec, path, "failedIndexes", list);
        } else {
            let detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
            errors.invalid(&path.child("failedIndexes"), list, detail);
        }
    }
}

fn validate_index_list(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>, key: &str, list: &str) {
    if let Some(completions) = number(spec, "completions")
        && let Err(error) = indexed_job::count_indexes(list, completions)
    {
        errors.invalid(&path.child(key), list, &format!("error parsing {key}: {error}"));
    }
}

/// Validates that final conditions, `completionTime` and `startTime` do not change. A suspended Job gets a
/// new `startTime` when it is resumed.
fn validate_irreversible_fields(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let new_status = &new["status"];
    let old_status = &old["status"];

    for ty in ["Failed", "Complete", "FailureTarget", "SuccessCriteriaMet"] {
        if has_condition(old_status, ty) && !has_condition(new_status, ty) {
            let terminal = if ty == "SuccessCriteriaMet" { "" } else { "terminal " };
            errors.add(conditions_error(format!("cannot disable the {terminal}{ty}=True condition")));
        }
    }

    if has(new_status, "completionTime") && has(old_status, "completionTime") {
        let path = &FieldPath::new("status.completionTime");
        errors.immutable(&new_status["completionTime"], &old_status["completionTime"], path);
    }

    let is_suspended = is_true(&new["spec"], "suspend") || has_condition(old_status, "Suspended");
    if has(old_status, "startTime") && new_status["startTime"] != old_status["startTime"] && !is_suspended {
        let detail = "startTime cannot be removed for unsuspended job";
        errors.add(FieldError::required("status.startTime", detail));
    }
    errors.0
}
