//! Which requests a webhook or a policy is about.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::kinds::validate::{Errors, Path, each, items, names, text};

const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const SCOPES: &[&str] = &["*", "Cluster", "Namespaced"];

pub(super) fn rule(errors: &mut Errors, rule: &Value, path: &Path<'_>) {
    given(errors, rule, path, "operations");
    alone(errors, rule, path, "operations", "operations");
    for (path, operation) in each(rule, path, "operations") {
        let operation = operation.as_str().unwrap_or_default();
        if !OPERATIONS.contains(&operation) {
            errors.add(FieldError::not_supported(path, operation, OPERATIONS));
        }
    }
    for (key, called) in [("apiGroups", "API groups"), ("apiVersions", "API versions")] {
        given(errors, rule, path, key);
        alone(errors, rule, path, key, called);
    }
    for (path, _) in each(rule, path, "apiVersions").filter(|(_, version)| *version == "") {
        errors.add(FieldError::required(path, ""));
    }
    resources(errors, rule, path);
    let scope = text(rule, "scope");
    if !scope.is_empty() && !SCOPES.contains(&scope) {
        errors.add(FieldError::not_supported(path.to("scope"), scope, SCOPES));
    }
}

/// A rule of a policy, which can also be about objects of some names.
pub(super) fn named(errors: &mut Errors, of: &Value, path: &Path<'_>) {
    let mut seen = BTreeSet::new();
    for (path, name) in each(of, path, "resourceNames") {
        let text = name.as_str().unwrap_or_default();
        errors.complaints(&path, name, names::path_segment(text, false));
        if !seen.insert(text) {
            errors.add(FieldError::duplicate(path, text));
        }
    }
    rule(errors, of, path);
}

fn given(errors: &mut Errors, rule: &Value, path: &Path<'_>, key: &str) {
    if items(rule, key).is_empty() {
        errors.add(FieldError::required(path.to(key), ""));
    }
}

/// Whoever names all names nothing besides.
fn alone(errors: &mut Errors, rule: &Value, path: &Path<'_>, key: &str, called: &str) {
    let list = items(rule, key);
    if list.len() > 1 && list.iter().any(|item| item == "*") {
        let detail = format!("if '*' is present, must not specify other {called}");
        errors.add(FieldError::invalid(path.to(key), list.to_vec(), detail));
    }
}

/// `pods`, `pods/status`, `pods/*`, `*/scale`, `*` (no parts of objects) or `*/*`.
fn resources(errors: &mut Errors, rule: &Value, path: &Path<'_>) {
    given(errors, rule, path, "resources");
    let list = items(rule, "resources");
    let (mut with_all_parts, mut of_all) = (BTreeSet::new(), BTreeSet::new());
    let mut is_whole = false;
    for (path, resource) in each(rule, path, "resources") {
        let resource = resource.as_str().unwrap_or_default();
        if resource.is_empty() {
            errors.add(FieldError::required(path, ""));
            continue;
        }
        let Some((name, part)) = resource.split_once('/') else {
            is_whole = resource != "*";
            continue;
        };
        for (covered, all) in [
            (with_all_parts.contains(name), format!("{name}/*")),
            (of_all.contains(part), format!("*/{part}")),
        ] {
            if covered {
                let detail = format!("if '{all}' is present, must not specify {resource}");
                errors.add(FieldError::invalid(path, resource, detail));
            }
        }
        if part == "*" {
            with_all_parts.insert(name);
        }
        if name == "*" {
            of_all.insert(part);
        }
    }
    let has = |resource: &str| list.iter().any(|item| item == resource);
    for (wrong, detail) in [
        (list.len() > 1 && has("*/*"), "if '*/*' is present, must not specify other resources"),
        (is_whole && has("*"), "if '*' is present, must not specify other resources without subresources"),
    ] {
        if wrong {
            errors.add(FieldError::invalid(path.to("resources"), list.to_vec(), detail));
        }
    }
}
