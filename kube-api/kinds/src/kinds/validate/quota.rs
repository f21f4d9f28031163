//! Resource quotas.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{Like, Update, With};
use super::resources::{is_quota, is_whole, resource_name};
use super::{Errors, Line, Path, Reach, claim, text};

/// What counts pods, and what their containers ask for.
const OF_PODS: [&str; 7] =
    ["pods", "cpu", "memory", "limits.cpu", "limits.memory", "requests.cpu", "requests.memory"];
const OF_CLAIMS: [&str; 2] = ["persistentvolumeclaims", "requests.storage"];
/// Scopes that an object is in or is not, so that they have no values.
const PLAIN: [&str; 5] =
    ["BestEffort", "NotBestEffort", "Terminating", "NotTerminating", "CrossNamespacePodAffinity"];

pub(super) const QUOTA: &[Line] = &[
    ("spec.hard[]", With(counted)),
    ("spec", With(scopes)),
    ("spec", With(selector)),
    ("", Like(STATUS)),
    ("", Update(same_scopes)),
];
pub(super) const STATUS: &[Line] = &[("status.hard[]|used[]", With(counted))];

fn same_scopes(new: &Value, old: &Value) -> Vec<FieldError> {
    let scopes = |object: &Value| -> BTreeSet<String> {
        let scopes = object.at("/spec/scopes").and_then(Value::as_array).into_iter().flatten();
        scopes.filter_map(|scope| scope.as_str().map(str::to_owned)).collect()
    };
    if scopes(new) == scopes(old) {
        return Vec::new();
    }
    let value = new.at("/spec/scopes").cloned().unwrap_or_default();
    vec![FieldError::invalid("spec.scopes", value, "field is immutable")]
}

fn counted(errors: &mut Errors, value: &Value, path: &Path<'_>) {
    let name = path.entry();
    resource_name(errors, name, path);
    errors.must(path, name, name.contains('/') || is_quota(name), "must be a standard resource for quota");
    amount(errors, name, value, path);
}

/// An amount that there can be of a resource.
pub(super) fn amount(errors: &mut Errors, name: &str, value: &Value, path: &Path<'_>) {
    let Some(amount) = claim::amount(Some(value)) else { return };
    errors.must(path, value, amount.nanos() >= 0, "must be greater than or equal to 0");
    errors.must(path, value, !amount.is_fractional() || !is_whole(name), "must be an integer");
}

fn is_scope(scope: &str) -> bool {
    PLAIN.contains(&scope) || matches!(scope, "PriorityClass" | "VolumeAttributesClass")
}

/// Whether a scope tells apart objects that the resource counts.
fn applies(scope: &str, resource: &str) -> bool {
    match scope {
        "BestEffort" => resource == "pods",
        "VolumeAttributesClass" => OF_CLAIMS.contains(&resource),
        scope if is_scope(scope) => OF_PODS.contains(&resource),
        _ => true,
    }
}

/// How many of a quota's resources a scope does not apply to.
fn beside(spec: &Value, scope: &str) -> usize {
    let names = spec.get("hard").and_then(Value::as_object).into_iter().flatten();
    names.filter(|(name, _)| is_quota(name) && !applies(scope, name)).count()
}

fn conflicts(errors: &mut Errors, scopes: &[&str], path: &Path<'_>, value: &Value) {
    for pair in [["BestEffort", "NotBestEffort"], ["NotTerminating", "Terminating"]] {
        if pair.iter().all(|scope| scopes.contains(scope)) {
            errors.add(FieldError::invalid(path, value.clone(), "conflicting scopes"));
        }
    }
}

fn scopes(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let value = spec.get("scopes").unwrap_or(&Value::Null);
    let scopes: Vec<_> = value.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    for scope in &scopes {
        if !is_scope(scope) {
            errors.add(FieldError::invalid("spec.scopes", value.clone(), "unsupported scope"));
        }
        for _ in 0..beside(spec, scope) {
            let detail = "unsupported scope applied to resource";
            errors.add(FieldError::invalid("spec.scopes", value.clone(), detail));
        }
    }
    conflicts(errors, &scopes, &path.to("scopes"), value);
}

/// The paths are upstream's, which do not say which of the expressions is meant.
fn selector(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let Some(selector) = spec.get("scopeSelector") else { return };
    let path = &path.to("scopeSelector.matchExpressions");
    let mut scopes = Vec::new();
    for expression in selector.get("matchExpressions").and_then(Value::as_array).into_iter().flatten() {
        let scope = text(expression, "scopeName");
        if !is_scope(scope) {
            errors.add(FieldError::invalid(path.to("scopeName"), scope, "unsupported scope"));
        }
        for _ in 0..beside(spec, scope) {
            let detail = "unsupported scope applied to resource";
            errors.add(FieldError::invalid(path, selector.clone(), detail));
        }
        operator(errors, expression, path);
        scopes.push(scope);
    }
    conflicts(errors, &scopes, path, spec.get("scopes").unwrap_or(&Value::Null));
}

fn operator(errors: &mut Errors, expression: &Value, path: &Path<'_>) {
    let operator = text(expression, "operator");
    if PLAIN.contains(&text(expression, "scopeName")) && operator != "Exists" {
        let detail = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
        errors.add(FieldError::invalid(path.to("operator"), operator, detail));
    }
    let values = expression.get("values").filter(|values| values.as_array().is_some_and(|v| !v.is_empty()));
    match (operator, values) {
        ("In" | "NotIn", None) => {
            let detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
            errors.add(FieldError::required(path.to("values"), detail));
        }
        ("Exists" | "DoesNotExist", Some(values)) => {
            let detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
            errors.add(FieldError::invalid(path.to("values"), values.clone(), detail));
        }
        ("In" | "NotIn" | "Exists" | "DoesNotExist", _) => {}
        _ => {
            let detail = "not a valid selector operator";
            errors.add(FieldError::invalid(path.to("operator"), operator, detail));
        }
    }
}
