//! Validates a Job's `podFailurePolicy` and `successPolicy`.

use std::collections::BTreeSet;

use kube_api_schema::field::{FieldError, FieldErrorKind};
use serde_json::{Value, json};

use super::{ErrorList, FieldPath, JsonLookupExt, each, indexed_job, items, names, number, text};

const MAX_RULES: usize = 20;
const MAX_POD_CONDITIONS: usize = 20;
const MAX_EXIT_CODES: usize = 255;
const MAX_INDEXES_BYTES: usize = 64 * 1024;

/// Validates the `podFailurePolicy` and `successPolicy` of a Job spec.
pub(super) fn validate_policies(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    if let Some(policy) = spec.get("podFailurePolicy") {
        let path = path.child("podFailurePolicy");
        validate_max_items(errors, policy, &path, "rules", MAX_RULES);
        let names = container_names(spec);
        for (path, rule) in each(policy, &path, "rules") {
            let has_per_index_limit = spec.get("backoffLimitPerIndex").is_some();
            validate_failure_rule(errors, rule, &path, has_per_index_limit, &names);
        }
    }
    if let Some(policy) = spec.get("successPolicy") {
        validate_success_policy(errors, spec, policy, &path.child("successPolicy"));
    }
}

fn validate_max_items(errors: &mut ErrorList, holder: &Value, path: &FieldPath<'_>, key: &str, max: usize) {
    let count = items(holder, key).len();
    if count > max {
        errors.add(FieldError::too_many(path.child(key), count, max));
    }
}

fn container_names(spec: &Value) -> BTreeSet<&str> {
    let pod = spec.at("/template/spec").unwrap_or(&Value::Null);
    let all = ["containers", "initContainers"].into_iter().flat_map(|list| items(pod, list));
    all.map(|container| text(container, "name")).collect()
}

/// Requires a string field to be one of `allowed`. If it is empty, the error lists the valid values.
fn validate_enum(errors: &mut ErrorList, holder: &Value, path: &FieldPath<'_>, key: &str, allowed: &[&str]) {
    let value = text(holder, key);
    let path = path.child(key);
    if value.is_empty() {
        let listed: Vec<String> = allowed.iter().map(|allowed| format!("{allowed:?}")).collect();
        errors.add(FieldError::required(path, format!("valid values: [{}]", listed.join(" "))));
    } else if !allowed.contains(&value) {
        errors.add(FieldError::not_supported(path, value, allowed));
    }
}

/// Validates one `podFailurePolicy` rule. `has_per_index_limit` tells whether the Job sets `backoffLimitPerIndex`.
fn validate_failure_rule(
    errors: &mut ErrorList,
    rule: &Value,
    path: &FieldPath<'_>,
    has_per_index_limit: bool,
    names: &BTreeSet<&str>,
) {
    if text(rule, "action") == "FailIndex" && !has_per_index_limit {
        let detail = "requires the backoffLimitPerIndex to be set";
        errors.add(FieldError::invalid(path.child("action"), "FailIndex", detail));
    }
    validate_enum(errors, rule, path, "action", &["Count", "FailIndex", "FailJob", "Ignore"]);
    if let Some(codes) = rule.get("onExitCodes") {
        validate_exit_codes(errors, codes, &path.child("onExitCodes"), names);
    }

    validate_max_items(errors, rule, path, "onPodConditions", MAX_POD_CONDITIONS);
    for (path, pattern) in each(rule, path, "onPodConditions") {
        errors.check_format(&path, "type", text(pattern, "type"), names::label_key);
        validate_enum(errors, pattern, &path, "status", &["False", "True", "Unknown"]);
    }

    let has_exit_codes = rule.get("onExitCodes").is_some();
    let has_pod_conditions = !items(rule, "onPodConditions").is_empty();
    if has_exit_codes && has_pod_conditions {
        errors.add(invalid_rule(path, "specifying both OnExitCodes and OnPodConditions is not supported"));
    } else if !has_exit_codes && !has_pod_conditions {
        errors.add(invalid_rule(path, "specifying one of OnExitCodes and OnPodConditions is required"));
    }
}

/// Returns an `Invalid` error that omits the value.
fn invalid_rule(path: &FieldPath<'_>, detail: &str) -> FieldError {
    FieldError {
        kind: FieldErrorKind::Invalid,
        path: path.to_string(),
        value: None,
        detail: detail.to_owned(),
    }
}

/// Validates a rule's `onExitCodes`. `names` are those of the containers in the pod template.
fn validate_exit_codes(errors: &mut ErrorList, codes: &Value, path: &FieldPath<'_>, names: &BTreeSet<&str>) {
    validate_enum(errors, codes, path, "operator", &["In", "NotIn"]);
    if let Some(name) = codes["containerName"].as_str()
        && !names.contains(name)
    {
        let detail = "must be one of the container or initContainer names in the pod template";
        errors.add(FieldError::invalid(path.child("containerName"), name, detail));
    }

    let values_path = path.child("values");
    if exit_codes(codes).next().is_none() {
        errors.invalid(&values_path, &codes["values"], "at least one value is required");
    }
    validate_max_items(errors, codes, path, "values", MAX_EXIT_CODES);

    let mut seen = BTreeSet::new();
    for (index, code) in exit_codes(codes).enumerate() {
        if code == 0 && text(codes, "operator") == "In" {
            errors.invalid(&values_path.index(index), code, "must not be 0 for the In operator");
        }
        if !seen.insert(code) {
            errors.add(FieldError::duplicate(values_path.index(index), code));
        }
    }
    if !exit_codes(codes).is_sorted() {
        errors.invalid(&values_path, &codes["values"], "must be ordered");
    }
}

fn exit_codes(requirement: &Value) -> impl Iterator<Item = i64> {
    items(requirement, "values").iter().filter_map(Value::as_i64)
}

/// Returns a success policy rule with the field names of upstream's Go struct, for an error message.
fn with_go_field_names(rule: &Value) -> Value {
    json!({"SucceededIndexes": rule.get("succeededIndexes"), "SucceededCount": rule.get("succeededCount")})
}

fn validate_success_policy(errors: &mut ErrorList, spec: &Value, policy: &Value, path: &FieldPath<'_>) {
    if text(spec, "completionMode") != "Indexed" {
        let rules: Vec<Value> = items(policy, "rules").iter().map(with_go_field_names).collect();
        errors.add(FieldError::invalid(path, json!({"Rules": rules}), "requires indexed completion mode"));
        return;
    }

    let detail = "at least one rules must be specified when the successPolicy is specified";
    errors.require_items(policy, path, "rules", detail);
    validate_max_items(errors, policy, path, "rules", MAX_RULES);

    // An indexed Job without `completions` is rejected anyway.
    let Some(completions) = number(spec, "completions") else { return };
    for (path, rule) in each(policy, path, "rules") {
        validate_success_rule(errors, rule, &path, completions);
    }
}

fn validate_success_rule(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>, completions: i64) {
    let list = rule.get("succeededIndexes").and_then(Value::as_str);
    let count = number(rule, "succeededCount");
    if list.is_none() && count.is_none() {
        let detail = "at least one of succeededCount or succeededIndexes must be specified";
        errors.add(FieldError::required(path, detail));
    }

    let list_path = path.child("succeededIndexes");
    let listed = list.map(|list| validate_succeeded_indexes(errors, list, &list_path, completions));

    let Some(count) = count else { return };
    errors.nonnegative(rule, path, "succeededCount");
    if count > completions {
        let detail =
            format!("must be less than or equal to {completions} (the number of specified completions)");
        errors.invalid(&path.child("succeededCount"), count, &detail);
    }
    if let Some(listed) = listed
        && count > listed
    {
        let detail = format!(
            "must be less than or equal to {listed} (the number of indexes in the specified succeededIndexes field)"
        );
        errors.invalid(&path.child("succeededCount"), count, &detail);
    }
}

/// Validates `succeededIndexes` and returns the number of indexes in it. A malformed list has none.
fn validate_succeeded_indexes(
    errors: &mut ErrorList,
    list: &str,
    path: &FieldPath<'_>,
    completions: i64,
) -> i64 {
    if list.len() > MAX_INDEXES_BYTES {
        errors.add(FieldError::too_long(path, MAX_INDEXES_BYTES));
    }

    match indexed_job::count_indexes(list, completions) {
        Ok(count) => count,
        Err(error) => {
            errors.invalid(path, list, &format!("error parsing succeededIndexes: {error}"));
            0
        }
    }
}
