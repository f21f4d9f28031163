//! Roles and their bindings.

use std::sync::LazyLock;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{Format, Required, Supported, Update, With};
use super::{Checks, Errors, Line, Path, formats, items, label_selector, names, text};

const GROUP: &str = "rbac.authorization.k8s.io";

pub(super) const ROLE: &[Line] = &[("rules[]", With(namespaced_rule))];
pub(super) const CLUSTER_ROLE: &[Line] = &[
    ("rules[]", With(rule)),
    (
        "aggregationRule.clusterRoleSelectors",
        Required("at least one clusterRoleSelector required if aggregationRule is non-nil"),
    ),
    ("aggregationRule.clusterRoleSelectors[]", With(label_selector)),
];
pub(super) const ROLE_BINDING: &[Line] = &[
    ("roleRef!.apiGroup", Supported(&[GROUP])),
    ("roleRef!.kind", Supported(&["Role", "ClusterRole"])),
    ("roleRef!.name", Required("")),
    ("roleRef!.name", Format(formats::path_segment)),
    ("subjects[]", With(subject)),
    ("roleRef", Update(same_role)),
];
pub(super) const CLUSTER_ROLE_BINDING: &[Line] = &[
    ("roleRef!.apiGroup", Supported(&[GROUP])),
    ("roleRef!.kind", Supported(&["ClusterRole"])),
    ("roleRef!.name", Required("")),
    ("roleRef!.name", Format(formats::path_segment)),
    ("subjects[]", With(cluster_subject)),
    ("roleRef", Update(same_role)),
];

fn namespaced_rule(errors: &mut Errors, rule_: &Value, path: &Path<'_>) {
    if !items(rule_, "nonResourceURLs").is_empty() {
        let detail = "namespaced rules cannot apply to non-resource URLs";
        errors.add(FieldError::invalid(path.to("nonResourceURLs"), rule_["nonResourceURLs"].clone(), detail));
    }
    rule(errors, rule_, path);
}

/// What may be done with resources, or with addresses of the server, but not with both.
fn rule(errors: &mut Errors, rule: &Value, path: &Path<'_>) {
    static OF_RESOURCES: LazyLock<Checks> = LazyLock::new(|| {
        Checks::new(&[
            ("apiGroups", Required("resource rules must supply at least one api group")),
            ("resources", Required("resource rules must supply at least one resource")),
        ])
    });
    let given = |key: &str| !items(rule, key).is_empty();
    if !given("verbs") {
        let detail = "verbs must contain at least one value";
        errors.add(FieldError::required(path.to("verbs"), detail));
    }
    if !given("nonResourceURLs") {
        OF_RESOURCES.apply(errors, rule, path);
    } else if given("apiGroups") || given("resources") || given("resourceNames") {
        let detail = "rules cannot apply to both regular resources and non-resource URLs";
        errors.add(FieldError::invalid(path.to("nonResourceURLs"), rule["nonResourceURLs"].clone(), detail));
    }
}

fn subject(errors: &mut Errors, subject: &Value, path: &Path<'_>) {
    errors.required(subject, path, "name");
    let (kind, group) = (text(subject, "kind"), text(subject, "apiGroup"));
    let expected = match kind {
        "ServiceAccount" => "",
        "User" | "Group" => GROUP,
        _ => {
            let known = ["ServiceAccount", "User", "Group"];
            return errors.add(FieldError::not_supported(path.to("kind"), kind, &known));
        }
    };
    let name = text(subject, "name");
    if kind == "ServiceAccount" && !name.is_empty() {
        errors.format(path, "name", name, names::dns1123_subdomain);
    }
    if group != expected {
        errors.add(FieldError::not_supported(path.to("apiGroup"), group, &[expected]));
    }
}

/// A binding without a namespace cannot know an account's.
fn cluster_subject(errors: &mut Errors, of: &Value, path: &Path<'_>) {
    subject(errors, of, path);
    if text(of, "kind") == "ServiceAccount" {
        errors.required(of, path, "namespace");
    }
}

/// A binding may get other subjects, but it never grants another role.
fn same_role(now: &Value, then: &Value) -> Vec<FieldError> {
    let refusal =
        || FieldError::invalid_struct("roleRef", &["apiGroup", "kind", "name"], now, "cannot change roleRef");
    (now != then).then(refusal).into_iter().collect()
}
