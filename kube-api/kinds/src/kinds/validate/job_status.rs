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

fn has_condition(status: &Value, ty: &str) -> bool {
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
    for (one, other) in EXCLUSIVE_CONDITIONS
        .iter()
        .filter(|(one, other)| has_condition(status, one) && has_condition(status, other))
    {
        errors.add(conditions_error(format!("cannot set {one}=True and {other}=true conditions")));
    }
    for (end, first) in TERMINAL_CONDITIONS
        .iter()
        .filter(|(end, first)| has_condition(status, end) && !has_condition(status, first))
    {
        errors.add(conditions_error(format!(
            "cannot set {end}=True condition without the {first}=true condition"
        )));
    }
}

fn validate_uncounted_pods(errors: &mut ErrorList, pods: &Value, path: &FieldPath<'_>) {
    let mut seen = BTreeSet::new();
    for (path, uid) in each(pods, path, "succeeded").chain(each(pods, path, "failed")) {
        errors.ensure(&path, uid, uid != "", "must not be empty");
        if uid != "" && !seen.insert(uid.as_str()) {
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
    let path = path.child("status");
    let is_indexed = spec["completionMode"] == "Indexed";
    let has_per_index_limit = has(spec, "backoffLimitPerIndex");
    for (key, is_read, may, detail) in [
        (
            "completedIndexes",
            true,
            is_indexed,
            "cannot set non-empty completedIndexes when non-indexed completion mode",
        ),
        (
            "failedIndexes",
            has_per_index_limit,
            has_per_index_limit,
            "cannot set non-null failedIndexes when backoffLimitPerIndex is null",
        ),
    ] {
        let Some(list) = job["status"][key].as_str() else { continue };
        if let Some(Err(fault)) =
            number(spec, "completions").filter(|_| is_read).map(|all| indexed_job::count_indexes(list, all))
        {
            errors.add(FieldError::invalid(path.child(key), list, format!("error parsing {key}: {fault}")));
        }
        errors.ensure(&path.child(key), list, may, detail);
    }
}

/// Validates that final conditions, `completionTime` and `startTime` do not change. A suspended Job gets a
/// new `startTime` when it is resumed.
fn validate_irreversible_fields(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let new_status = &new["status"];
    let old_status = &old["status"];
    let irreversible = ["Failed", "Complete", "FailureTarget", "SuccessCriteriaMet"];
    for ty in
        irreversible.into_iter().filter(|ty| has_condition(old_status, ty) && !has_condition(new_status, ty))
    {
        let terminal = if ty == "SuccessCriteriaMet" { "" } else { "terminal " };
        errors.add(conditions_error(format!("cannot disable the {terminal}{ty}=True condition")));
    }
    if has(new_status, "completionTime") && has(old_status, "completionTime") {
        errors.immutable(
            &new_status["completionTime"],
            &old_status["completionTime"],
            &FieldPath::new("status.completionTime"),
        );
    }
    let is_suspended = is_true(&new["spec"], "suspend") || has_condition(old_status, "Suspended");
    if has(old_status, "startTime") && new_status["startTime"] != old_status["startTime"] && !is_suspended {
        errors
            .add(FieldError::required("status.startTime", "startTime cannot be removed for unsuspended job"));
    }
    errors.0
}
