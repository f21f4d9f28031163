//! What may be said about a job, by whichever controller manages it.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{
    AtMost, Grows, Invalid, Must, NotAbove, NotNegative, Required, Update, When, With,
};
use super::{Check, Errors, Line, Path, each, has, indexes, is_true, items, number, text};

pub(super) const STATUS: &[Line] = &[
    ("status.active|succeeded|failed|ready|terminating", NotNegative),
    ("status.uncountedTerminatedPods", With(uncounted)),
    ("status", When(|status| is(status, "Complete"), COMPLETE)),
    ("status", When(|status| !is(status, "Complete"), &[("completionTime", NOT_YET)])),
    ("status", With(conditions)),
    ("status", When(is_over, OVER)),
    ("", With(times)),
    ("", With(listed)),
    (
        "status.ready",
        When(Value::is_number, &[("", NotAbove("active", "cannot set more ready pods than active"))]),
    ),
    ("", Update(for_good)),
    ("status.failed", Grows("cannot decrease the failed counter")),
    ("", When(|job| !may_shrink(&job["spec"]), &[("status.succeeded", SUCCEEDED)])),
];

const SUCCEEDED: Check = Grows("cannot decrease the succeeded counter");
const NOT_YET: Check = Invalid("cannot set completionTime when there is no Complete=True condition");
const COMPLETE: &[Line] = &[("completionTime", Required("completionTime is required for Complete jobs"))];
const OVER: &[Line] = &[
    ("active", AtMost(0, "active>0 is invalid for finished job")),
    (
        "uncountedTerminatedPods",
        Must(|pods| !has(pods, "succeeded") && !has(pods, "failed"), "must be empty for finished job"),
    ),
    ("terminating", AtMost(0, "terminating>0 is invalid for finished job")),
];

/// Conditions that are never true together.
const EXCLUDE: [(&str, &str); 4] = [
    ("Complete", "Failed"),
    ("Complete", "FailureTarget"),
    ("SuccessCriteriaMet", "Failed"),
    ("SuccessCriteriaMet", "FailureTarget"),
];
/// Ends, and what announces them.
const ANNOUNCED: [(&str, &str); 2] = [("Failed", "FailureTarget"), ("Complete", "SuccessCriteriaMet")];

fn is(status: &Value, ty: &str) -> bool {
    items(status, "conditions")
        .iter()
        .any(|condition| condition["type"] == ty && condition["status"] == "True")
}

fn is_over(status: &Value) -> bool {
    is(status, "Complete") || is(status, "Failed")
}

/// Indexes that are taken away take their successes along.
fn may_shrink(spec: &Value) -> bool {
    spec["completionMode"] == "Indexed" && spec["completions"] == spec["parallelism"]
}

fn contradiction(detail: String) -> FieldError {
    FieldError { value: None, ..FieldError::invalid("status.conditions", "", detail) }
}

fn conditions(errors: &mut Errors, status: &Value, _: &Path<'_>) {
    for (one, other) in EXCLUDE.iter().filter(|(one, other)| is(status, one) && is(status, other)) {
        errors.add(contradiction(format!("cannot set {one}=True and {other}=true conditions")));
    }
    for (end, first) in ANNOUNCED.iter().filter(|(end, first)| is(status, end) && !is(status, first)) {
        errors.add(contradiction(format!(
            "cannot set {end}=True condition without the {first}=true condition"
        )));
    }
}

fn uncounted(errors: &mut Errors, pods: &Value, path: &Path<'_>) {
    let mut seen = BTreeSet::new();
    for (path, uid) in each(pods, path, "succeeded").chain(each(pods, path, "failed")) {
        errors.must(&path, uid, uid != "", "must not be empty");
        if uid != "" && !seen.insert(uid.as_str()) {
            errors.add(FieldError::duplicate(path, uid.clone()));
        }
    }
}

fn times(errors: &mut Errors, job: &Value, path: &Path<'_>) {
    // Times are in one form by now, which sorts as text.
    let (start, end) = (text(&job["status"], "startTime"), text(&job["status"], "completionTime"));
    let why = "must be equal to or after `startTime`";
    errors.must(&path.to("status.completionTime"), end, end.is_empty() || start <= end, why);
    if start.is_empty() && is_over(&job["status"]) && !is_true(&job["spec"], "suspend") {
        errors.add(FieldError::required("status.startTime", "startTime is required for finished job"));
    }
}

/// The lists of indexes.
fn listed(errors: &mut Errors, job: &Value, path: &Path<'_>) {
    let (spec, path) = (&job["spec"], path.to("status"));
    let (is_indexed, is_retried) = (spec["completionMode"] == "Indexed", has(spec, "backoffLimitPerIndex"));
    for (key, is_read, may, why) in [
        (
            "completedIndexes",
            true,
            is_indexed,
            "cannot set non-empty completedIndexes when non-indexed completion mode",
        ),
        (
            "failedIndexes",
            is_retried,
            is_retried,
            "cannot set non-null failedIndexes when backoffLimitPerIndex is null",
        ),
    ] {
        let Some(list) = job["status"][key].as_str() else { continue };
        if let Some(Err(fault)) =
            number(spec, "completions").filter(|_| is_read).map(|all| indexes::count(list, all))
        {
            errors.add(FieldError::invalid(path.to(key), list, format!("error parsing {key}: {fault}")));
        }
        errors.must(&path.to(key), list, may, why);
    }
}

/// What cannot be taken back. A job that is resumed starts anew.
fn for_good(new: &Value, old: &Value) -> Vec<FieldError> {
    let (mut errors, now, then) = (Errors::default(), &new["status"], &old["status"]);
    let lasting = ["Failed", "Complete", "FailureTarget", "SuccessCriteriaMet"];
    for ty in lasting.into_iter().filter(|ty| is(then, ty) && !is(now, ty)) {
        let terminal = if ty == "SuccessCriteriaMet" { "" } else { "terminal " };
        errors.add(contradiction(format!("cannot disable the {terminal}{ty}=True condition")));
    }
    if has(now, "completionTime") && has(then, "completionTime") {
        errors.immutable(
            &now["completionTime"],
            &then["completionTime"],
            &Path::new("status.completionTime"),
        );
    }
    let rests = is_true(&new["spec"], "suspend") || is(then, "Suspended");
    if has(then, "startTime") && now["startTime"] != then["startTime"] && !rests {
        errors
            .add(FieldError::required("status.startTime", "startTime cannot be removed for unsuspended job"));
    }
    errors.0
}
