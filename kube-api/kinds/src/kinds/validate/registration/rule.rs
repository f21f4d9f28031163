//! Validates the rules that select which requests a webhook or admission policy matches.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::kinds::validate::{ErrorList, FieldPath, each, items, names};

const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const SCOPES: &[&str] = &["*", "Cluster", "Namespaced"];

pub(super) fn validate_rule_with_operations(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    require_non_empty(errors, rule, path, "operations");
    validate_wildcard_is_alone(errors, rule, path, "operations", "operations");
    for (path, operation) in each(rule, path, "operations") {
        let operation = operation.as_str().unwrap_or_default();
        if !OPERATIONS.contains(&operation) {
            errors.add(FieldError::not_supported(path, operation, OPERATIONS));
        }
    }
    for (key, description) in [("apiGroups", "API groups"), ("apiVersions", "API versions")] {
        require_non_empty(errors, rule, path, key);
        validate_wildcard_is_alone(errors, rule, path, key, description);
    }
    for (path, _) in each(rule, path, "apiVersions").filter(|(_, version)| *version == "") {
        errors.add(FieldError::required(path, ""));
    }
    validate_rule_resources(errors, rule, path);
    errors.one_of_if_set(rule, path, "scope", SCOPES);
}

/// Validates a policy's `NamedRuleWithOperations`, which can also list `resourceNames`.
pub(super) fn validate_named_rule(errors: &mut ErrorList, named_rule: &Value, path: &FieldPath<'_>) {
    let mut seen = BTreeSet::new();
    for (path, name) in each(named_rule, path, "resourceNames") {
        let text = name.as_str().unwrap_or_default();
        errors.add_invalid(&path, name, names::path_segment(text, false));
        if !seen.insert(text) {
            errors.add(FieldError::duplicate(path, text));
        }
    }
    validate_rule_with_operations(errors, named_rule, path);
}

fn require_non_empty(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>, key: &str) {
    if items(rule, key).is_empty() {
        errors.add(FieldError::required(path.child(key), ""));
    }
}

/// A list that contains `*` must contain nothing else.
fn validate_wildcard_is_alone(
    errors: &mut ErrorList,
    rule: &Value,
    path: &FieldPath<'_>,
    key: &str,
    description: &str,
) {
    let list = items(rule, key);
    if list.len() > 1 && list.iter().any(|item| item == "*") {
        let detail = format!("if '*' is present, must not specify other {description}");
        errors.add(FieldError::invalid(path.child(key), list.to_vec(), detail));
    }
}

/// Validates `resources`. The forms are `pods`, `pods/status`, `pods/*`, `*/scale`, `*`
/// (excludes subresources) and `*/*`.
fn validate_rule_resources(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    require_non_empty(errors, rule, path, "resources");
    let list = items(rule, "resources");
    let mut wildcard_subresource_of = BTreeSet::new();
    let mut wildcard_resource_for = BTreeSet::new();
    let mut has_plain_resource = false;
    for (path, resource) in each(rule, path, "resources") {
        let resource = resource.as_str().unwrap_or_default();
        if resource.is_empty() {
            errors.add(FieldError::required(path, ""));
            continue;
        }
        let Some((name, subresource)) = resource.split_once('/') else {
            has_plain_resource = resource != "*";
            continue;
        };
        for (covered, all) in [
            (wildcard_subresource_of.contains(name), format!("{name}/*")),
            (wildcard_resource_for.contains(subresource), format!("*/{subresource}")),
        ] {
            if covered {
                let detail = format!("if '{all}' is present, must not specify {resource}");
                errors.add(FieldError::invalid(path, resource, detail));
            }
        }
        if subresource == "*" {
            wildcard_subresource_of.insert(name);
        }
        if name == "*" {
            wildcard_resource_for.insert(subresource);
        }
    }
    let has = |resource: &str| list.iter().any(|item| item == resource);
    for (is_invalid, detail) in [
        (list.len() > 1 && has("*/*"), "if '*/*' is present, must not specify other resources"),
        (
            has_plain_resource && has("*"),
            "if '*' is present, must not specify other resources without subresources",
        ),
    ] {
        if is_invalid {
            errors.add(FieldError::invalid(path.child("resources"), list.to_vec(), detail));
        }
    }
}
