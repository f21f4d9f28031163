//! Validates Nodes.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::FieldConstraint::{
    ForbidChange, Include, OneOf, ReportAs, Satisfies, StrictFormat, Update, With,
};
use super::{ErrorList, FieldPath, FieldRule, SPEC, each, formats, has, names, quota, text};

/// The spec fields that cannot change once they are set, each with its name in the error message.
const SET_ONCE_FIELDS: [(&str, &str); 2] = [("podCIDRs", "podCIDR"), ("providerID", "providerID")];

pub(super) const NODE: &[FieldRule] = &[
    // Upstream reports taint errors under `metadata`, because taints were once annotations.
    ("spec", ReportAs("metadata", &Include(TAINTS))),
    ("", Include(RESOURCES)),
    ("spec.podCIDRs[]", StrictFormat(formats::cidr)),
    (
        "spec.podCIDRs",
        Satisfies(has_one_cidr_per_family, "may specify no more than one CIDR for each IP family"),
    ),
    ("spec", Update(validate_set_once_fields)),
    ("spec.externalID", ForbidChange("may not be updated")),
];

pub(super) const STATUS: &[FieldRule] = &[("", Include(RESOURCES)), ("", Update(validate_unique_addresses))];

const RESOURCES: &[FieldRule] = &[("status.capacity[]|allocatable[]", With(validate_resource_quantity))];
const TAINTS: &[FieldRule] = &[
    ("taints[].key", StrictFormat(names::label_key)),
    ("taints[].value", StrictFormat(names::label_value)),
    ("taints[].effect", OneOf(&["NoSchedule", "PreferNoSchedule", "NoExecute"])),
    ("", With(validate_unique_taints)),
];

fn validate_resource_quantity(errors: &mut ErrorList, amount: &Value, path: &FieldPath<'_>) {
    quota::validate_resource_quantity(
        errors,
        path.map_key(),
        amount,
        &path.without_subscript().child(path.map_key()),
    );
}

fn validate_unique_taints(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let mut seen = BTreeSet::new();
    for (path, taint) in each(spec, path, "taints") {
        if !seen.insert((text(taint, "key"), text(taint, "effect"))) {
            let detail = "taints must be unique by key and effect pair".to_owned();
            errors.add(FieldError { detail, ..FieldError::duplicate(path, taint.clone()) });
        }
    }
}

/// Unchanged duplicates stay valid, so that they do not block the node's heartbeats.
fn validate_unique_addresses(new: &Value, old: &Value) -> Vec<FieldError> {
    let addresses = &new["status"]["addresses"];
    if *addresses == old["status"]["addresses"] {
        return Vec::new();
    }

    let mut errors = Vec::new();
    let mut seen = BTreeSet::new();
    for (path, address) in each(&new["status"], &FieldPath::new("status"), "addresses") {
        if !seen.insert(address.to_string()) {
            errors.push(FieldError::duplicate(path, address.clone()));
        }
    }
    errors
}

fn has_one_cidr_per_family(ranges: &Value) -> bool {
    match ranges.as_array().map(Vec::as_slice).unwrap_or_default() {
        [] | [_] => true,
        [first, second] => is_ipv6(first) != is_ipv6(second),
        _ => false,
    }
}

fn is_ipv6(range: &Value) -> bool {
    range.as_str().is_some_and(|range| range.contains(':'))
}

fn validate_set_once_fields(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (key, name) in SET_ONCE_FIELDS {
        if has(old, key) && new[key] != old[key] {
            let detail = format!("node updates may not change {name} except from \"\" to valid");
            errors.push(FieldError::forbidden(SPEC.child(key), detail));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::kinds::Kinds;

    #[test]
    fn node_status_rejects_new_duplicate_addresses() {
        let rules = &Kinds::builtin().find("", "v1", "nodes").unwrap().rules;
        let address = json!({"type": "InternalIP", "address": "10.0.0.1"});
        let node = json!({"status": {"addresses": [address, address]}});

        assert_eq!(rules.validate_status_update(&node, &json!({}), &|_| {}).len(), 1);
        assert!(rules.validate_status_update(&node, &node, &|_| {}).is_empty());
    }
}
