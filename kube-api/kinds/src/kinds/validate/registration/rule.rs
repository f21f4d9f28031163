//! Validates the rules that select which requests a webhook or admission policy matches.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::kinds::validate::{ErrorList, FieldPath, each, items, names};

const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const SCOPES: &[&str] = &["*", "Cluster", "Namespaced"];

pub(super) fn validate_rule_with_operations(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    errors.require_items(rule, path, "operations", "");
    errors.wildcard_alone(rule, path, "operations", "operations");
    for (path, operation) in each(rule, path, "operations") {
        errors.check_supported(&path, operation.as_str().unwrap_or_default(), OPERATIONS);
    }

    errors.require_items(rule, path, "apiGroups", "");
    errors.wildcard_alone(rule, path, "apiGroups", "API groups");

    // An empty group is the core group, but an empty version has no meaning.
    errors.require_items(rule, path, "apiVersions", "");
    errors.wildcard_alone(rule, path, "apiVersions", "API versions");
    for (path, version) in each(rule, path, "apiVersions") {
        if version == "" {
            errors.add(FieldError::required(path, ""));
        }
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

/// Validates `resources`. The forms are `pods`, `pods/status`, `pods/*`, `*/scale`, `*`
/// (excludes subresources) and `*/*`.
fn validate_rule_resources(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    errors.require_items(rule, path, "resources", "");

    // An entry must not be covered by an earlier wildcard such as `pods/*` or `*/scale`.
    let mut resources_with_wildcard = BTreeSet::new();
    let mut subresources_with_wildcard = BTreeSet::new();
    let mut has_plain_resource = false;
    for (path, resource) in each(rule, path, "resources") {
        let resource = resource.as_str().unwrap_or_default();
        if resource.is_empty() {
            errors.add(FieldError::required(path, ""));
            continue;
        }
        let Some((name, subresource)) = resource.split_once('/') else {
            // As upstream, only the last such entry counts: `["pods", "*"]` is valid, and `["*", "pods"]` is not.
            has_plain_resource = resource != "*";
            continue;
        };

        if resources_with_wildcard.contains(name) {
            errors.invalid(
                &path,
                resource,
                &format!("if '{name}/*' is present, must not specify {resource}"),
            );
        }
        if subresources_with_wildcard.contains(subresource) {
            let detail = format!("if '*/{subresource}' is present, must not specify {resource}");
            errors.invalid(&path, resource, &detail);
        }

        if subresource == "*" {
            resources_with_wildcard.insert(name);
        }
        if name == "*" {
            subresources_with_wildcard.insert(subresource);
        }
    }

    let list = items(rule, "resources");
    let list_path = &path.child("resources");
    if list.len() > 1 && list.iter().any(|resource| resource == "*/*") {
        errors.invalid(list_path, list, "if '*/*' is present, must not specify other resources");
    }
    if has_plain_resource && list.iter().any(|resource| resource == "*") {
        let detail = "if '*' is present, must not specify other resources without subresources";
        errors.invalid(list_path, list, detail);
    }
}
