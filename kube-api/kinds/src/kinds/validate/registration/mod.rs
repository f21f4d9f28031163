//! Validates admission webhook configurations and admission policies. Their CEL expressions are compiled
//! where they are evaluated, not here.

mod client;
mod policy;
mod rule;

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::kinds::validate::check::FieldConstraint::{Format, OneOfIfSet, Required, Unique, When, With};
use crate::kinds::validate::{ErrorList, FieldPath, FieldRule, label_selector, names, text};

pub(super) use policy::{BINDING, MUTATING_BINDING, MUTATING_POLICY, POLICY};

const FAILURE_POLICIES: &[&str] = &["Fail", "Ignore"];
const MATCH_POLICIES: &[&str] = &["Equivalent", "Exact"];
const REINVOCATION_POLICIES: &[&str] = &["IfNeeded", "Never"];
/// The supported `AdmissionReview` versions.
const REVIEW_VERSIONS: &[&str] = &["v1", "v1beta1"];
const MAX_CONDITIONS: usize = 64;

/// Validation rules for both validating and mutating webhook configurations.
pub(super) const WEBHOOKS: &[FieldRule] = &[
    ("webhooks[].name", Required("")),
    ("webhooks[].name", Format(validate_fully_qualified_name)),
    ("webhooks[].rules[]", With(rule::validate_rule_with_operations)),
    ("webhooks[].failurePolicy", OneOfIfSet(FAILURE_POLICIES)),
    ("webhooks[].matchPolicy", OneOfIfSet(MATCH_POLICIES)),
    (
        "webhooks[].sideEffects",
        When(Value::is_null, &[("", Required("must specify one of None, NoneOnDryRun"))]),
    ),
    ("webhooks[].sideEffects", OneOfIfSet(&["None", "NoneOnDryRun"])),
    ("webhooks[].timeoutSeconds", With(validate_timeout_seconds)),
    ("webhooks[].namespaceSelector", With(label_selector)),
    ("webhooks[].objectSelector", With(label_selector)),
    ("webhooks[].reinvocationPolicy", OneOfIfSet(REINVOCATION_POLICIES)),
    ("webhooks[].clientConfig", With(client::validate_client_config)),
    ("webhooks[].matchConditions", With(validate_match_conditions)),
    ("webhooks[].admissionReviewVersions", Required("must specify one of v1, v1beta1")),
    ("webhooks[].admissionReviewVersions", With(validate_review_versions)),
    ("webhooks", Unique("name")),
];

/// Validates a fully qualified name: a DNS subdomain with at least three segments.
fn validate_fully_qualified_name(name: &str) -> Vec<String> {
    let messages = names::dns1123_subdomain(name);
    if !messages.is_empty() {
        return vec![messages.join(",")];
    }
    if name.split('.').count() < 3 {
        return vec!["should be a domain with at least three segments separated by dots".to_owned()];
    }
    Vec::new()
}

fn validate_timeout_seconds(errors: &mut ErrorList, seconds: &Value, path: &FieldPath<'_>) {
    if !seconds.as_i64().is_some_and(|seconds| (1..=30).contains(&seconds)) {
        let detail = "the timeout value must be between 1 and 30 seconds";
        errors.add(FieldError::invalid(path, seconds.clone(), detail));
    }
}

fn validate_review_versions(errors: &mut ErrorList, versions: &Value, path: &FieldPath<'_>) {
    let list = versions.as_array().map(Vec::as_slice).unwrap_or_default();
    let mut seen = BTreeSet::new();
    for (at, version) in list.iter().enumerate() {
        let path = path.index(at);
        let version = version.as_str().unwrap_or_default();
        if !seen.insert(version) {
            errors.add(FieldError::invalid(path, version, "duplicate version"));
            continue;
        }
        errors.add_invalid(&path, version, names::dns1035_label(version));
    }
    if !list.is_empty() && !REVIEW_VERSIONS.iter().any(|known| seen.contains(known)) {
        let detail = format!("must include at least one of {}", REVIEW_VERSIONS.join(", "));
        errors.add(FieldError::invalid(path, versions.clone(), detail));
    }
}

/// Validates `matchConditions`, the CEL expressions that filter requests.
fn validate_match_conditions(errors: &mut ErrorList, conditions: &Value, path: &FieldPath<'_>) {
    let list = conditions.as_array().map(Vec::as_slice).unwrap_or_default();
    if list.len() > MAX_CONDITIONS {
        errors.add(FieldError::too_many(path, list.len(), MAX_CONDITIONS));
    }
    let mut seen = BTreeSet::new();
    for (at, condition) in list.iter().enumerate() {
        let path = path.index(at);
        let name = text(condition, "name");
        if text(condition, "expression").trim().is_empty() {
            errors.add(FieldError::required(path.child("expression"), ""));
        }
        if errors.required(condition, &path, "name") {
            errors.check_format(&path, "name", name, names::label_key);
            if !seen.insert(name) {
                errors.add(FieldError::duplicate(path.child("name"), name));
            }
        }
    }
}
