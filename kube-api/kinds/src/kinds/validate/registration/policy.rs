//! Validates CEL admission policies (validating and mutating) and their bindings.

use std::collections::BTreeSet;

use kube_api_cel::is_identifier;
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::rule::validate_named_rule;
use super::{FAILURE_POLICIES, MATCH_POLICIES, REINVOCATION_POLICIES, validate_match_conditions};
use crate::kinds::validate::check::FieldConstraint::{Format, OneOfIfSet, Required, With};
use crate::kinds::validate::{
    ErrorList, FieldPath, FieldRule, JsonLookupExt, SPEC, each, items, label_selector, names, text,
};

const MAX_ANNOTATIONS: usize = 20;
/// The maximum length of an audit annotation's `valueExpression`, in bytes.
const MAX_VALUE_EXPRESSION_BYTES: usize = 5 * 1024;
/// The operations that a mutating policy may match.
const MUTATING_OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "UPDATE"];
const REASONS: &[&str] = &["Forbidden", "Invalid", "RequestEntityTooLarge"];

pub(in crate::kinds::validate) const POLICY: &[FieldRule] = &[
    ("spec!.failurePolicy", Required("")),
    ("spec!.failurePolicy", OneOfIfSet(FAILURE_POLICIES)),
    ("spec!.paramKind", With(validate_param_kind)),
    ("spec!.matchConstraints", Required("")),
    ("spec!.matchConstraints", With(validate_match_resources)),
    ("spec!.matchConstraints.resourceRules", Required("")),
    ("spec!.matchConditions", With(validate_match_conditions)),
    ("spec!.variables[]", With(validate_variable)),
    ("spec!.validations[]", With(validate_validation)),
    ("", With(validate_audit_annotations)),
];

pub(in crate::kinds::validate) const MUTATING_POLICY: &[FieldRule] = &[
    ("spec!.failurePolicy", Required("")),
    ("spec!.failurePolicy", OneOfIfSet(FAILURE_POLICIES)),
    ("spec!.paramKind", With(validate_param_kind)),
    ("spec!.matchConstraints", Required("")),
    ("spec!.matchConstraints", With(validate_match_resources)),
    ("spec!.matchConstraints.resourceRules", Required("")),
    ("spec!.matchConstraints", With(validate_mutating_operations)),
    ("spec!.matchConditions", With(validate_match_conditions)),
    ("spec!.variables[]", With(validate_variable)),
    ("spec!.mutations", Required("mutations must contain at least one item")),
    ("spec!.mutations[]", With(validate_mutation)),
    ("spec!.reinvocationPolicy", Required("")),
    ("spec!.reinvocationPolicy", OneOfIfSet(REINVOCATION_POLICIES)),
];

pub(in crate::kinds::validate) const BINDING: &[FieldRule] = &[
    ("spec!.policyName", Required("")),
    ("spec!.policyName", Format(names::dns1123_subdomain)),
    ("spec!.paramRef", With(validate_param_ref)),
    ("spec!.matchResources", With(validate_match_resources)),
    ("spec!.validationActions", Required("at least one validation action is required")),
    ("spec!.validationActions", With(validate_validation_actions)),
];

pub(in crate::kinds::validate) const MUTATING_BINDING: &[FieldRule] = &[
    ("spec!.policyName", Required("")),
    ("spec!.policyName", Format(names::dns1123_subdomain)),
    ("spec!.paramRef", With(validate_param_ref)),
    ("spec!.matchResources", With(validate_match_resources)),
    ("spec!.matchResources", With(validate_mutating_operations)),
];

fn validate_match_resources(errors: &mut ErrorList, resources: &Value, path: &FieldPath<'_>) {
    errors.one_of(resources, path, "matchPolicy", MATCH_POLICIES);
    for key in ["namespaceSelector", "objectSelector"] {
        match resources.get(key) {
            None => errors.add(FieldError::required(path.child(key), "")),
            Some(selector) => label_selector(errors, selector, &path.child(key)),
        }
    }
    for key in ["resourceRules", "excludeResourceRules"] {
        for (path, rule) in each(resources, path, key) {
            validate_named_rule(errors, rule, &path);
        }
    }
}

/// Rejects `DELETE` in the rules of a mutating policy: a deleted object cannot be mutated.
fn validate_mutating_operations(errors: &mut ErrorList, resources: &Value, path: &FieldPath<'_>) {
    for operation in items(resources, "resourceRules").iter().flat_map(|rule| items(rule, "operations")) {
        let operation = operation.as_str().unwrap_or_default();
        if !MUTATING_OPERATIONS.contains(&operation) {
            let path = path.child("resourceRules.operations");
            errors.add(FieldError::not_supported(path, operation, MUTATING_OPERATIONS));
        }
    }
}

fn validate_param_kind(errors: &mut ErrorList, param_kind: &Value, path: &FieldPath<'_>) {
    if errors.required(param_kind, path, "apiVersion") {
        validate_api_version(errors, text(param_kind, "apiVersion"), &path.child("apiVersion"));
    }
    if errors.required(param_kind, path, "kind") {
        let kind = text(param_kind, "kind");
        let messages = names::dns1035_label(&kind.to_lowercase());
        if !messages.is_empty() {
            let detail = format!("may have mixed case, but should otherwise match: {}", messages.join(","));
            errors.add(FieldError::invalid(path.child("kind"), kind, detail));
        }
    }
}

/// Validates `group/version`, or only a version for the core group.
fn validate_api_version(errors: &mut ErrorList, api_version: &str, path: &FieldPath<'_>) {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    if version.contains('/') {
        errors.invalid(path, api_version, &format!("unexpected GroupVersion string: {api_version}"));
        return;
    }

    if !group.is_empty() {
        let messages = names::dns1123_subdomain(group);
        if !messages.is_empty() {
            errors.invalid(path, group, &messages.join(","));
        }
    }

    let messages = names::dns1035_label(version);
    if version.is_empty() {
        errors.invalid(path, api_version, "version must be specified");
    } else if !messages.is_empty() {
        errors.invalid(path, version, &messages.join(","));
    }
}

/// Requires a non-blank `expression` field.
fn require_expression(errors: &mut ErrorList, parent: &Value, path: &FieldPath<'_>, detail: &str) {
    if text(parent, "expression").trim().is_empty() {
        errors.add(FieldError::required(path.child("expression"), detail));
    }
}

fn validate_variable(errors: &mut ErrorList, variable: &Value, path: &FieldPath<'_>) {
    let name = text(variable, "name");
    let at = path.child("name");
    if name.trim().is_empty() {
        errors.add(FieldError::required(at, "name is not specified"));
    } else if !is_identifier(name) {
        errors.add(FieldError::invalid(at, name, "must be a valid CEL identifier"));
    }
    require_expression(errors, variable, path, "expression is not specified");
}

fn validate_validation(errors: &mut ErrorList, validation: &Value, path: &FieldPath<'_>) {
    require_expression(errors, validation, path, "expression is not specified");
    for key in ["messageExpression", "message"] {
        let given = text(validation, key);
        let detail = match given.trim() {
            "" if !given.is_empty() => "must be non-empty if specified",
            message if key == "message" && message.contains(['\n', '\r']) => "must not contain line breaks",
            _ => continue,
        };
        errors.add(FieldError::invalid(path.child(key), given, detail));
    }
    errors.one_of_if_set(validation, path, "reason", REASONS);
}

/// Validates `auditAnnotations`. A policy needs at least one validation or audit annotation, and its name
/// prefixes each annotation key.
fn validate_audit_annotations(errors: &mut ErrorList, policy: &Value, _: &FieldPath<'_>) {
    let spec = policy.get("spec").unwrap_or(&Value::Null);
    let list = items(spec, "auditAnnotations");
    if list.is_empty() && items(spec, "validations").is_empty() {
        let detail = "validations or auditAnnotations must contain at least one item";
        errors.add(FieldError::required("spec.validations", detail));
        errors.add(FieldError::required("spec.auditAnnotations", detail));
    }
    if list.len() > MAX_ANNOTATIONS {
        let detail = format!("must not have more than {MAX_ANNOTATIONS} auditAnnotations");
        errors.add(FieldError::invalid("spec.auditAnnotations", list.to_vec(), detail));
    }
    let name = policy.at("/metadata/name").and_then(Value::as_str).unwrap_or_default();
    let mut seen = BTreeSet::new();
    for (path, annotation) in each(spec, SPEC, "auditAnnotations") {
        let key = text(annotation, "key");
        errors.check_format(&path, "key", &format!("{name}/{key}"), names::label_key);

        let expression = text(annotation, "valueExpression").trim();
        let expression_path = path.child("valueExpression");
        if expression.is_empty() {
            errors.add(FieldError::required(expression_path, "valueExpression is not specified"));
        } else if expression.len() > MAX_VALUE_EXPRESSION_BYTES {
            let detail = format!("must not exceed {MAX_VALUE_EXPRESSION_BYTES} bytes in length");
            errors.add(FieldError::required(expression_path, detail));
        }

        if !seen.insert(key) {
            errors.add(FieldError::duplicate(path.child("key"), key));
        }
    }
}

fn validate_mutation(errors: &mut ErrorList, mutation: &Value, path: &FieldPath<'_>) {
    const TYPES: [(&str, &str); 2] =
        [("ApplyConfiguration", "applyConfiguration"), ("JSONPatch", "jsonPatch")];
    let ty = text(mutation, "patchType");
    errors.one_of(mutation, path, "patchType", &TYPES.map(|(ty, _)| ty));
    if !TYPES.iter().any(|(known, _)| *known == ty) {
        return;
    }
    for (patch_type, field) in TYPES {
        let at = path.child(field);
        match mutation.get(field) {
            Some(patch) if patch_type == ty => require_expression(errors, patch, &at, ""),
            None if patch_type == ty => {
                errors.add(FieldError::required(at, format!("must be specified when patchType is {ty}")));
            }
            Some(_) => {
                let detail = format!("must not be specified when patchType is {ty}");
                errors.add(FieldError::invalid(at, format!("{{{field}}}"), detail));
            }
            None => {}
        }
    }
}

fn validate_param_ref(errors: &mut ErrorList, param_ref: &Value, path: &FieldPath<'_>) {
    const MUTUALLY_EXCLUSIVE: &str = "name and selector are mutually exclusive";
    let name = text(param_ref, "name");
    let selector = param_ref.get("selector");
    if !name.is_empty() {
        errors.add_invalid(&path.child("name"), name, names::path_segment(name, false));
    }
    if let Some(selector) = selector {
        label_selector(errors, selector, &path.child("selector"));
        if !name.is_empty() {
            errors.add(FieldError::forbidden(path.child("name"), MUTUALLY_EXCLUSIVE));
            errors.add(FieldError::forbidden(path.child("selector"), MUTUALLY_EXCLUSIVE));
        }
    } else if name.is_empty() {
        errors.add(FieldError::required(path, "one of name or selector must be specified"));
    }
    errors.one_of(param_ref, path, "parameterNotFoundAction", &["Deny", "Allow"]);
}

fn validate_validation_actions(errors: &mut ErrorList, actions: &Value, path: &FieldPath<'_>) {
    const VALIDATION_ACTIONS: &[&str] = &["Audit", "Deny", "Warn"];
    let mut seen = BTreeSet::new();
    for (at, action) in actions.as_array().into_iter().flatten().enumerate() {
        let path = path.index(at);
        let action = action.as_str().unwrap_or_default();
        if !VALIDATION_ACTIONS.contains(&action) {
            errors.add(FieldError::not_supported(path, action, VALIDATION_ACTIONS));
        }
        if !seen.insert(action) {
            errors.add(FieldError::duplicate(path, action));
        }
    }
    if seen.contains("Deny") && seen.contains("Warn") {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure information in the API response and headers serves no purpose)";
        errors.add(FieldError::invalid(path, actions.clone(), detail));
    }
}
