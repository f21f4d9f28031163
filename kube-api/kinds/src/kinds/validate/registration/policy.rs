//! Policies of expressions, and what they are bound to.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::rule::named;
use super::{AGAIN, FAILURE, MATCH, conditions};
use crate::kinds::validate::check::Check::{Format, Known, Required, With};
use crate::kinds::validate::{Errors, Line, Path, Reach, SPEC, each, items, label_selector, names, text};

const MAX_ANNOTATIONS: usize = 20;
/// Bytes of the expression of an audit annotation.
const MAX_VALUE: usize = 5 * 1024;
/// Operations that leave something to be changed.
const CHANGES: &[&str] = &["*", "CONNECT", "CREATE", "UPDATE"];
const REASONS: &[&str] = &["Forbidden", "Invalid", "RequestEntityTooLarge"];

pub(in crate::kinds::validate) const POLICY: &[Line] = &[
    ("spec!.failurePolicy", Required("")),
    ("spec!.failurePolicy", Known(FAILURE)),
    ("spec!.paramKind", With(param_kind)),
    ("spec!.matchConstraints", Required("")),
    ("spec!.matchConstraints", With(matched)),
    ("spec!.matchConstraints.resourceRules", Required("")),
    ("spec!.matchConditions", With(conditions)),
    ("spec!.variables[]", With(variable)),
    ("spec!.validations[]", With(validation)),
    ("", With(annotations)),
];

pub(in crate::kinds::validate) const MUTATING_POLICY: &[Line] = &[
    ("spec!.failurePolicy", Required("")),
    ("spec!.failurePolicy", Known(FAILURE)),
    ("spec!.paramKind", With(param_kind)),
    ("spec!.matchConstraints", Required("")),
    ("spec!.matchConstraints", With(matched)),
    ("spec!.matchConstraints.resourceRules", Required("")),
    ("spec!.matchConstraints", With(changes)),
    ("spec!.matchConditions", With(conditions)),
    ("spec!.variables[]", With(variable)),
    ("spec!.mutations", Required("mutations must contain at least one item")),
    ("spec!.mutations[]", With(mutation)),
    ("spec!.reinvocationPolicy", Required("")),
    ("spec!.reinvocationPolicy", Known(AGAIN)),
];

pub(in crate::kinds::validate) const BINDING: &[Line] = &[
    ("spec!.policyName", Required("")),
    ("spec!.policyName", Format(names::dns1123_subdomain)),
    ("spec!.paramRef", With(param_ref)),
    ("spec!.matchResources", With(matched)),
    ("spec!.validationActions", Required("at least one validation action is required")),
    ("spec!.validationActions", With(actions)),
];

pub(in crate::kinds::validate) const MUTATING_BINDING: &[Line] = &[
    ("spec!.policyName", Required("")),
    ("spec!.policyName", Format(names::dns1123_subdomain)),
    ("spec!.paramRef", With(param_ref)),
    ("spec!.matchResources", With(matched)),
    ("spec!.matchResources", With(changes)),
];

fn matched(errors: &mut Errors, resources: &Value, path: &Path<'_>) {
    errors.one_of(resources, path, "matchPolicy", MATCH);
    for key in ["namespaceSelector", "objectSelector"] {
        match resources.get(key) {
            None => errors.add(FieldError::required(path.to(key), "")),
            Some(selector) => label_selector(errors, selector, &path.to(key)),
        }
    }
    for key in ["resourceRules", "excludeResourceRules"] {
        each(resources, path, key).for_each(|(path, rule)| named(errors, rule, &path));
    }
}

/// What is deleted cannot be changed.
fn changes(errors: &mut Errors, resources: &Value, path: &Path<'_>) {
    for operation in items(resources, "resourceRules").iter().flat_map(|rule| items(rule, "operations")) {
        let operation = operation.as_str().unwrap_or_default();
        if !CHANGES.contains(&operation) {
            let path = path.to("resourceRules.operations");
            errors.add(FieldError::not_supported(path, operation, CHANGES));
        }
    }
}

fn param_kind(errors: &mut Errors, of: &Value, path: &Path<'_>) {
    if errors.required(of, path, "apiVersion") {
        let (given, at) = (text(of, "apiVersion"), path.to("apiVersion"));
        let (group, version) = given.split_once('/').unwrap_or(("", given));
        if version.contains('/') {
            let detail = format!("unexpected GroupVersion string: {given}");
            errors.add(FieldError::invalid(at, given, detail));
        } else {
            let wrong = if group.is_empty() { Vec::new() } else { names::dns1123_subdomain(group) };
            if !wrong.is_empty() {
                errors.add(FieldError::invalid(at, group, wrong.join(",")));
            }
            let wrong = names::dns1035_label(version);
            if version.is_empty() {
                errors.add(FieldError::invalid(at, given, "version must be specified"));
            } else if !wrong.is_empty() {
                errors.add(FieldError::invalid(at, version, wrong.join(",")));
            }
        }
    }
    if errors.required(of, path, "kind") {
        let (kind, wrong) = (text(of, "kind"), names::dns1035_label(&text(of, "kind").to_lowercase()));
        if !wrong.is_empty() {
            let detail = format!("may have mixed case, but should otherwise match: {}", wrong.join(","));
            errors.add(FieldError::invalid(path.to("kind"), kind, detail));
        }
    }
}

/// An expression that must say something; whether it does.
fn expression(errors: &mut Errors, of: &Value, path: &Path<'_>, why: &str) {
    if text(of, "expression").trim().is_empty() {
        errors.add(FieldError::required(path.to("expression"), why));
    }
}

fn variable(errors: &mut Errors, variable: &Value, path: &Path<'_>) {
    let (name, at) = (text(variable, "name"), path.to("name"));
    if name.trim().is_empty() {
        errors.add(FieldError::required(at, "name is not specified"));
    } else if !is_identifier(name) {
        errors.add(FieldError::invalid(at, name, "must be a valid CEL identifier"));
    }
    expression(errors, variable, path, "expression is not specified");
}

fn is_identifier(name: &str) -> bool {
    const RESERVED: [&str; 21] = [
        "true",
        "false",
        "null",
        "in",
        "as",
        "break",
        "const",
        "continue",
        "else",
        "for",
        "function",
        "if",
        "import",
        "let",
        "loop",
        "package",
        "namespace",
        "return",
        "var",
        "void",
        "while",
    ];
    let word = |c: char| c == '_' || c.is_ascii_alphanumeric();
    name.chars().all(word) && !name.starts_with(|c: char| c.is_ascii_digit()) && !RESERVED.contains(&name)
}

fn validation(errors: &mut Errors, validation: &Value, path: &Path<'_>) {
    expression(errors, validation, path, "expression is not specified");
    for key in ["messageExpression", "message"] {
        let given = text(validation, key);
        let detail = match given.trim() {
            "" if !given.is_empty() => "must be non-empty if specified",
            message if key == "message" && message.contains(['\n', '\r']) => "must not contain line breaks",
            _ => continue,
        };
        errors.add(FieldError::invalid(path.to(key), given, detail));
    }
    errors.one_of_if_given(validation, path, "reason", REASONS);
}

/// A policy checks something or writes something down; its name is part of what it writes.
fn annotations(errors: &mut Errors, policy: &Value, _: &Path<'_>) {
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
        let (key, at) = (text(annotation, "key"), path.to("key"));
        let full = format!("{name}/{key}");
        errors.complaints(&at, &full, names::label_key(&full));
        let value = text(annotation, "valueExpression").trim();
        if value.is_empty() || value.len() > MAX_VALUE {
            let why = match value {
                "" => "valueExpression is not specified".to_owned(),
                _ => format!("must not exceed {MAX_VALUE} bytes in length"),
            };
            errors.add(FieldError::required(path.to("valueExpression"), why));
        }
        if !seen.insert(key) {
            errors.add(FieldError::duplicate(at, key));
        }
    }
}

fn mutation(errors: &mut Errors, mutation: &Value, path: &Path<'_>) {
    const TYPES: [(&str, &str); 2] =
        [("ApplyConfiguration", "applyConfiguration"), ("JSONPatch", "jsonPatch")];
    let ty = text(mutation, "patchType");
    errors.one_of(mutation, path, "patchType", &TYPES.map(|(ty, _)| ty));
    if !TYPES.iter().any(|(known, _)| *known == ty) {
        return;
    }
    for (of, field) in TYPES {
        let at = path.to(field);
        match mutation.get(field) {
            Some(patch) if of == ty => expression(errors, patch, &at, ""),
            None if of == ty => {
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

fn param_ref(errors: &mut Errors, of: &Value, path: &Path<'_>) {
    const BOTH: &str = "name and selector are mutually exclusive";
    let (name, selector) = (text(of, "name"), of.get("selector"));
    if !name.is_empty() {
        errors.complaints(&path.to("name"), name, names::path_segment(name, false));
    }
    if let Some(selector) = selector {
        label_selector(errors, selector, &path.to("selector"));
        if !name.is_empty() {
            errors.add(FieldError::forbidden(path.to("name"), BOTH));
            errors.add(FieldError::forbidden(path.to("selector"), BOTH));
        }
    } else if name.is_empty() {
        errors.add(FieldError::required(path, "one of name or selector must be specified"));
    }
    errors.one_of(of, path, "parameterNotFoundAction", &["Deny", "Allow"]);
}

fn actions(errors: &mut Errors, actions: &Value, path: &Path<'_>) {
    const KNOWN: &[&str] = &["Audit", "Deny", "Warn"];
    let mut seen = BTreeSet::new();
    for (at, action) in actions.as_array().into_iter().flatten().enumerate() {
        let (path, action) = (path.item(at), action.as_str().unwrap_or_default());
        if !KNOWN.contains(&action) {
            errors.add(FieldError::not_supported(path, action, KNOWN));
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
