//! Validates `ResourceQuota` objects.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{Include, Update, With};
use super::resources::{is_integer_resource, is_standard_quota_resource, validate_resource_name};
use super::{ErrorList, FieldPath, FieldRule, JsonLookupExt, entries, items, parse_quantity, strings, text};

/// Quota resources that track pods: their count, and their containers' requests and limits.
const POD_RESOURCES: [&str; 7] =
    ["pods", "cpu", "memory", "limits.cpu", "limits.memory", "requests.cpu", "requests.memory"];
const PVC_RESOURCES: [&str; 2] = ["persistentvolumeclaims", "requests.storage"];
/// Quota scopes that take no values: an object either matches the scope or does not.
const VALUELESS_SCOPES: [&str; 5] =
    ["BestEffort", "NotBestEffort", "Terminating", "NotTerminating", "CrossNamespacePodAffinity"];

pub(super) const QUOTA: &[FieldRule] = &[
    ("spec.hard[]", With(validate_quota_entry)),
    ("spec", With(validate_scopes)),
    ("spec", With(validate_scope_selector)),
    ("", Include(STATUS)),
    ("", Update(validate_scopes_unchanged)),
];
pub(super) const STATUS: &[FieldRule] = &[("status.hard[]|used[]", With(validate_quota_entry))];

fn validate_scopes_unchanged(new: &Value, old: &Value) -> Vec<FieldError> {
    // Scopes are a set, so reordering them is not a change.
    let new_scopes: BTreeSet<_> = strings(&new["spec"], "scopes").collect();
    let old_scopes: BTreeSet<_> = strings(&old["spec"], "scopes").collect();
    if new_scopes == old_scopes {
        return Vec::new();
    }
    let value = new.at("/spec/scopes").cloned().unwrap_or_default();
    vec![FieldError::invalid("spec.scopes", value, "field is immutable")]
}

fn validate_quota_entry(errors: &mut ErrorList, value: &Value, path: &FieldPath<'_>) {
    let name = path.map_key();
    validate_resource_name(errors, name, path);
    errors.ensure(
        path,
        name,
        name.contains('/') || is_standard_quota_resource(name),
        "must be a standard resource for quota",
    );
    validate_resource_quantity(errors, name, value, path);
}

/// Validates a resource quantity: non-negative, and an integer for countable resources.
pub(super) fn validate_resource_quantity(
    errors: &mut ErrorList,
    name: &str,
    value: &Value,
    path: &FieldPath<'_>,
) {
    let Some(amount) = parse_quantity(value) else { return };
    errors.ensure(path, value, amount.nanos() >= 0, "must be greater than or equal to 0");
    errors.ensure(path, value, !amount.is_fractional() || !is_integer_resource(name), "must be an integer");
}

fn is_scope(scope: &str) -> bool {
    VALUELESS_SCOPES.contains(&scope) || matches!(scope, "PriorityClass" | "VolumeAttributesClass")
}

/// Returns whether a quota scope is valid for a resource.
fn is_scope_valid_for_resource(scope: &str, resource: &str) -> bool {
    match scope {
        "BestEffort" => resource == "pods",
        "VolumeAttributesClass" => PVC_RESOURCES.contains(&resource),
        scope if is_scope(scope) => POD_RESOURCES.contains(&resource),
        // An unknown scope gets an error of its own, rather than one for each resource.
        _ => true,
    }
}

/// Adds an error for each standard resource in `spec.hard` for which `scope` is not valid. The errors show the
/// value `shown`, and do not name the resource.
fn validate_scoped_resources(
    errors: &mut ErrorList,
    spec: &Value,
    scope: &str,
    path: &FieldPath<'_>,
    shown: &Value,
) {
    for (name, _) in entries(spec, "hard") {
        if is_standard_quota_resource(name) && !is_scope_valid_for_resource(scope, name) {
            errors.invalid(path, shown, "unsupported scope applied to resource");
        }
    }
}

fn validate_scope_conflicts(errors: &mut ErrorList, scopes: &[&str], path: &FieldPath<'_>, value: &Value) {
    for pair in [["BestEffort", "NotBestEffort"], ["NotTerminating", "Terminating"]] {
        if pair.iter().all(|scope| scopes.contains(scope)) {
            errors.add(FieldError::invalid(path, value.clone(), "conflicting scopes"));
        }
    }
}

fn validate_scopes(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let value = &spec["scopes"];
    let path = &path.child("scopes");

    let scopes: Vec<_> = strings(spec, "scopes").collect();
    for scope in &scopes {
        if !is_scope(scope) {
            errors.invalid(path, value, "unsupported scope");
        }
        validate_scoped_resources(errors, spec, scope, path, value);
    }
    validate_scope_conflicts(errors, &scopes, path, value);
}

/// Validates `scopeSelector`. As upstream, error paths omit the index of the expression.
fn validate_scope_selector(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let Some(selector) = spec.get("scopeSelector") else { return };
    let path = &path.child("scopeSelector.matchExpressions");
    let mut scopes = Vec::new();
    for expression in items(selector, "matchExpressions") {
        let scope = text(expression, "scopeName");
        if !is_scope(scope) {
            errors.add(FieldError::invalid(path.child("scopeName"), scope, "unsupported scope"));
        }
        validate_scoped_resources(errors, spec, scope, path, selector);
        validate_scope_operator(errors, expression, path);
        scopes.push(scope);
    }
    validate_scope_conflicts(errors, &scopes, path, spec.get("scopes").unwrap_or(&Value::Null));
}

fn validate_scope_operator(errors: &mut ErrorList, expression: &Value, path: &FieldPath<'_>) {
    let operator = text(expression, "operator");
    if VALUELESS_SCOPES.contains(&text(expression, "scopeName")) && operator != "Exists" {
        let detail = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
        errors.add(FieldError::invalid(path.child("operator"), operator, detail));
    }
    let values = expression.get("values").filter(|values| values.as_array().is_some_and(|v| !v.is_empty()));
    match (operator, values) {
        ("In" | "NotIn", None) => {
            let detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
            errors.add(FieldError::required(path.child("values"), detail));
        }
        ("Exists" | "DoesNotExist", Some(values)) => {
            let detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
            errors.add(FieldError::invalid(path.child("values"), values.clone(), detail));
        }
        ("In" | "NotIn" | "Exists" | "DoesNotExist", _) => {}
        _ => {
            let detail = "not a valid selector operator";
            errors.add(FieldError::invalid(path.child("operator"), operator, detail));
        }
    }
}
