//! Validates RBAC Roles, ClusterRoles and their bindings.

use kube_api_schema::field::{FieldError, invalid_struct};
use serde_json::Value;

use super::check::FieldConstraint::{Format, Required, Supported, Update, With};
use super::{ErrorList, FieldPath, FieldRule, formats, has_items, label_selector, names, text};

const GROUP: &str = "rbac.authorization.k8s.io";

pub(super) const ROLE: &[FieldRule] = &[("rules[]", With(validate_namespaced_rule))];
pub(super) const CLUSTER_ROLE: &[FieldRule] = &[
    ("rules[]", With(validate_policy_rule)),
    (
        "aggregationRule.clusterRoleSelectors",
        Required("at least one clusterRoleSelector required if aggregationRule is non-nil"),
    ),
    ("aggregationRule.clusterRoleSelectors[]", With(label_selector)),
];
pub(super) const ROLE_BINDING: &[FieldRule] = &[
    ("roleRef!.apiGroup", Supported(&[GROUP])),
    ("roleRef!.kind", Supported(&["Role", "ClusterRole"])),
    ("roleRef!.name", Required("")),
    ("roleRef!.name", Format(formats::path_segment)),
    ("subjects[]", With(validate_subject)),
    ("roleRef", Update(validate_role_ref_unchanged)),
];
pub(super) const CLUSTER_ROLE_BINDING: &[FieldRule] = &[
    ("roleRef!.apiGroup", Supported(&[GROUP])),
    ("roleRef!.kind", Supported(&["ClusterRole"])),
    ("roleRef!.name", Required("")),
    ("roleRef!.name", Format(formats::path_segment)),
    ("subjects[]", With(validate_cluster_subject)),
    ("roleRef", Update(validate_role_ref_unchanged)),
];

fn validate_namespaced_rule(errors: &mut ErrorList, policy_rule: &Value, path: &FieldPath<'_>) {
    if has_items(policy_rule, "nonResourceURLs") {
        let detail = "namespaced rules cannot apply to non-resource URLs";
        errors.invalid(&path.child("nonResourceURLs"), &policy_rule["nonResourceURLs"], detail);
    }
    validate_policy_rule(errors, policy_rule, path);
}

/// Validates a `PolicyRule`, which applies to resources or to non-resource URLs, but not to both.
fn validate_policy_rule(errors: &mut ErrorList, rule: &Value, path: &FieldPath<'_>) {
    errors.require_items(rule, path, "verbs", "verbs must contain at least one value");

    if !has_items(rule, "nonResourceURLs") {
        errors.require_items(rule, path, "apiGroups", "resource rules must supply at least one api group");
        errors.require_items(rule, path, "resources", "resource rules must supply at least one resource");
    } else if has_items(rule, "apiGroups") || has_items(rule, "resources") || has_items(rule, "resourceNames")
    {
        let detail = "rules cannot apply to both regular resources and non-resource URLs";
        errors.invalid(&path.child("nonResourceURLs"), &rule["nonResourceURLs"], detail);
    }
}

fn validate_subject(errors: &mut ErrorList, subject: &Value, path: &FieldPath<'_>) {
    errors.required(subject, path, "name");
    let kind = text(subject, "kind");
    let group = text(subject, "apiGroup");
    let expected = match kind {
        "ServiceAccount" => "",
        "User" | "Group" => GROUP,
        _ => {
            let supported = ["ServiceAccount", "User", "Group"];
            return errors.add(FieldError::not_supported(path.child("kind"), kind, &supported));
        }
    };
    let name = text(subject, "name");
    if kind == "ServiceAccount" && !name.is_empty() {
        errors.check_format(path, "name", name, names::dns1123_subdomain);
    }
    if group != expected {
        errors.add(FieldError::not_supported(path.child("apiGroup"), group, &[expected]));
    }
}

/// Validates a ClusterRoleBinding's subject. A ServiceAccount needs an explicit namespace, because the
/// binding has none.
fn validate_cluster_subject(errors: &mut ErrorList, binding_subject: &Value, path: &FieldPath<'_>) {
    validate_subject(errors, binding_subject, path);
    if text(binding_subject, "kind") == "ServiceAccount" {
        errors.required(binding_subject, path, "namespace");
    }
}

/// Validates that a binding's `roleRef` is unchanged.
fn validate_role_ref_unchanged(new: &Value, old: &Value) -> Vec<FieldError> {
    if new == old {
        return Vec::new();
    }
    vec![invalid_struct("roleRef", &["apiGroup", "kind", "name"], new, "cannot change roleRef")]
}
