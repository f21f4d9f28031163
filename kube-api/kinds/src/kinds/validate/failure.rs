//! What a job makes of pods that failed, and when enough of them did not.

use std::collections::BTreeSet;

use kube_api_schema::field::{FieldError, FieldErrorKind};
use serde_json::{Value, json};

use super::{Errors, Path, Reach, each, indexes, items, names, number, text};

const MOST_RULES: usize = 20;
const MOST_CODES: usize = 255;
const MAX_INDEXES: usize = 64 * 1024;

/// The `podFailurePolicy` and the `successPolicy` of a job's specification.
pub(super) fn policies(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    if let Some(policy) = spec.get("podFailurePolicy") {
        let path = path.to("podFailurePolicy");
        at_most(errors, policy, &path, "rules", MOST_RULES);
        let names = containers(spec);
        for (path, rule) in each(policy, &path, "rules") {
            let retried = spec.get("backoffLimitPerIndex").is_some();
            failure(errors, rule, &path, retried, &names);
        }
    }
    if let Some(policy) = spec.get("successPolicy") {
        success(errors, spec, policy, &path.to("successPolicy"));
    }
}

fn at_most(errors: &mut Errors, holder: &Value, path: &Path<'_>, key: &str, most: usize) {
    let many = items(holder, key).len();
    if many > most {
        errors.add(FieldError::too_many(path.to(key), many, most));
    }
}

fn containers(spec: &Value) -> BTreeSet<&str> {
    let pod = spec.at("/template/spec").unwrap_or(&Value::Null);
    let all = ["containers", "initContainers"].into_iter().flat_map(|list| items(pod, list));
    all.map(|container| text(container, "name")).collect()
}

/// A text that must be one of these; clients are told which when there is none.
fn one_of(errors: &mut Errors, holder: &Value, path: &Path<'_>, key: &str, known: &[&str]) {
    let (value, path) = (text(holder, key), path.to(key));
    if value.is_empty() {
        let listed: Vec<String> = known.iter().map(|known| format!("{known:?}")).collect();
        errors.add(FieldError::required(path, format!("valid values: [{}]", listed.join(" "))));
    } else if !known.contains(&value) {
        errors.add(FieldError::not_supported(path, value, known));
    }
}

/// `retried`: failures are counted for each index.
fn failure(errors: &mut Errors, rule: &Value, path: &Path<'_>, retried: bool, names: &BTreeSet<&str>) {
    if text(rule, "action") == "FailIndex" && !retried {
        let detail = "requires the backoffLimitPerIndex to be set";
        errors.add(FieldError::invalid(path.to("action"), "FailIndex", detail));
    }
    one_of(errors, rule, path, "action", &["Count", "FailIndex", "FailJob", "Ignore"]);
    if let Some(codes) = rule.get("onExitCodes") {
        exit_codes(errors, codes, &path.to("onExitCodes"), names);
    }
    at_most(errors, rule, path, "onPodConditions", MOST_RULES);
    for (path, pattern) in each(rule, path, "onPodConditions") {
        errors.format(&path, "type", text(pattern, "type"), names::label_key);
        one_of(errors, pattern, &path, "status", &["False", "True", "Unknown"]);
    }
    let detail = match (rule.get("onExitCodes").is_some(), items(rule, "onPodConditions").is_empty()) {
        (true, false) => "specifying both OnExitCodes and OnPodConditions is not supported",
        (false, true) => "specifying one of OnExitCodes and OnPodConditions is required",
        _ => return,
    };
    let (kind, path, detail) = (FieldErrorKind::Invalid, path.to_string(), detail.to_owned());
    errors.add(FieldError { kind, path, value: None, detail });
}

fn exit_codes(errors: &mut Errors, codes: &Value, path: &Path<'_>, names: &BTreeSet<&str>) {
    one_of(errors, codes, path, "operator", &["In", "NotIn"]);
    let name = codes.get("containerName").and_then(Value::as_str);
    if let Some(name) = name.filter(|name| !names.contains(name)) {
        let detail = "must be one of the container or initContainer names in the pod template";
        errors.add(FieldError::invalid(path.to("containerName"), name, detail));
    }
    let values = codes.get("values").cloned().unwrap_or_default();
    let all = || items(codes, "values").iter().filter_map(Value::as_i64);
    if all().next().is_none() {
        let detail = "at least one value is required";
        errors.add(FieldError::invalid(path.to("values"), values.clone(), detail));
    }
    at_most(errors, codes, path, "values", MOST_CODES);
    let mut seen = BTreeSet::new();
    for (at, code) in all().enumerate() {
        let path = || format!("{path}.values[{at}]");
        if code == 0 && text(codes, "operator") == "In" {
            errors.add(FieldError::invalid(path(), code, "must not be 0 for the In operator"));
        }
        if !seen.insert(code) {
            errors.add(FieldError::duplicate(path(), code));
        }
    }
    if !all().is_sorted() {
        errors.add(FieldError::invalid(path.to("values"), values, "must be ordered"));
    }
}

fn success(errors: &mut Errors, spec: &Value, policy: &Value, path: &Path<'_>) {
    if text(spec, "completionMode") != "Indexed" {
        let rule = |rule: &Value| json!({"SucceededIndexes": rule.get("succeededIndexes"), "SucceededCount": rule.get("succeededCount")});
        let rules: Vec<Value> = items(policy, "rules").iter().map(rule).collect();
        errors.add(FieldError::invalid(path, json!({"Rules": rules}), "requires indexed completion mode"));
        return;
    }
    if items(policy, "rules").is_empty() {
        let detail = "at least one rules must be specified when the successPolicy is specified";
        errors.add(FieldError::required(path.to("rules"), detail));
    }
    at_most(errors, policy, path, "rules", MOST_RULES);
    // Without a number of completions the job is refused anyway.
    let Some(completions) = number(spec, "completions") else { return };
    for (path, rule) in each(policy, path, "rules") {
        enough(errors, rule, &path, completions);
    }
}

fn enough(errors: &mut Errors, rule: &Value, path: &Path<'_>, completions: i64) {
    let list = rule.get("succeededIndexes").and_then(Value::as_str);
    let count = number(rule, "succeededCount");
    if list.is_none() && count.is_none() {
        let detail = "at least one of succeededCount or succeededIndexes must be specified";
        errors.add(FieldError::required(path, detail));
    }
    let mut listed = 0;
    if let Some(list) = list {
        let path = path.to("succeededIndexes");
        if list.len() > MAX_INDEXES {
            errors.add(FieldError::too_long(path, MAX_INDEXES));
        }
        match indexes::count(list, completions) {
            Ok(count) => listed = count,
            Err(why) => {
                errors.add(FieldError::invalid(path, list, format!("error parsing succeededIndexes: {why}")));
            }
        }
    }
    errors.nonnegative(rule, path, "succeededCount");
    let bounds = [
        (completions, "the number of specified completions"),
        (listed, "the number of indexes in the specified succeededIndexes field"),
    ];
    let bounds = bounds.into_iter().take(if list.is_some() { 2 } else { 1 });
    for (most, what) in bounds.filter(|(most, _)| count.is_some_and(|count| count > *most)) {
        let detail = format!("must be less than or equal to {most} ({what})");
        errors.add(FieldError::invalid(path.to("succeededCount"), count, detail));
    }
}
