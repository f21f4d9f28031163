//! Webhooks and policies that take part in admission. Their expressions are compiled where they are used, not here.

mod client;
mod policy;
mod rule;

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::kinds::validate::check::Check::{Format, Known, Required, Unique, When, With};
use crate::kinds::validate::{Errors, Line, Path, label_selector, names, text};

pub(super) use policy::{BINDING, MUTATING_BINDING, MUTATING_POLICY, POLICY};

const FAILURE: &[&str] = &["Fail", "Ignore"];
const MATCH: &[&str] = &["Equivalent", "Exact"];
const AGAIN: &[&str] = &["IfNeeded", "Never"];
/// Versions of the object that a webhook is asked with.
const REVIEWS: &[&str] = &["v1", "v1beta1"];
const MAX_CONDITIONS: usize = 64;

/// Both kinds of webhook configurations.
pub(super) const WEBHOOKS: &[Line] = &[
    ("webhooks[].name", Required("")),
    ("webhooks[].name", Format(qualified)),
    ("webhooks[].rules[]", With(rule::rule)),
    ("webhooks[].failurePolicy", Known(FAILURE)),
    ("webhooks[].matchPolicy", Known(MATCH)),
    (
        "webhooks[].sideEffects",
        When(Value::is_null, &[("", Required("must specify one of None, NoneOnDryRun"))]),
    ),
    ("webhooks[].sideEffects", Known(&["None", "NoneOnDryRun"])),
    ("webhooks[].timeoutSeconds", With(timeout)),
    ("webhooks[].namespaceSelector", With(label_selector)),
    ("webhooks[].objectSelector", With(label_selector)),
    ("webhooks[].reinvocationPolicy", Known(AGAIN)),
    ("webhooks[].clientConfig", With(client::client)),
    ("webhooks[].matchConditions", With(conditions)),
    ("webhooks[].admissionReviewVersions", Required("must specify one of v1, v1beta1")),
    ("webhooks[].admissionReviewVersions", With(versions)),
    ("webhooks", Unique("name")),
];

/// A name with at least three parts.
fn qualified(name: &str) -> Vec<String> {
    let complaints = names::dns1123_subdomain(name);
    if !complaints.is_empty() {
        return vec![complaints.join(",")];
    }
    if name.split('.').count() < 3 {
        return vec!["should be a domain with at least three segments separated by dots".to_owned()];
    }
    Vec::new()
}

fn timeout(errors: &mut Errors, seconds: &Value, path: &Path<'_>) {
    if !seconds.as_i64().is_some_and(|seconds| (1..=30).contains(&seconds)) {
        let detail = "the timeout value must be between 1 and 30 seconds";
        errors.add(FieldError::invalid(path, seconds.clone(), detail));
    }
}

fn versions(errors: &mut Errors, versions: &Value, path: &Path<'_>) {
    let list = versions.as_array().map(Vec::as_slice).unwrap_or_default();
    let mut seen = BTreeSet::new();
    for (at, version) in list.iter().enumerate() {
        let (path, version) = (path.item(at), version.as_str().unwrap_or_default());
        if !seen.insert(version) {
            errors.add(FieldError::invalid(path, version, "duplicate version"));
            continue;
        }
        errors.complaints(&path, version, names::dns1035_label(version));
    }
    if !list.is_empty() && !REVIEWS.iter().any(|known| seen.contains(known)) {
        let detail = format!("must include at least one of {}", REVIEWS.join(", "));
        errors.add(FieldError::invalid(path, versions.clone(), detail));
    }
}

/// Expressions that decide whether a request is looked at.
fn conditions(errors: &mut Errors, conditions: &Value, path: &Path<'_>) {
    let list = conditions.as_array().map(Vec::as_slice).unwrap_or_default();
    if list.len() > MAX_CONDITIONS {
        errors.add(FieldError::too_many(path, list.len(), MAX_CONDITIONS));
    }
    let mut seen = BTreeSet::new();
    for (at, condition) in list.iter().enumerate() {
        let (path, name) = (path.item(at), text(condition, "name"));
        if text(condition, "expression").trim().is_empty() {
            errors.add(FieldError::required(path.to("expression"), ""));
        }
        if errors.required(condition, &path, "name") {
            errors.format(&path, "name", name, names::label_key);
            if !seen.insert(name) {
                errors.add(FieldError::duplicate(path.to("name"), name));
            }
        }
    }
}
