//! Nodes.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::check::Check::{Called, Frozen, Like, Must, OneOf, Text, Update, With};
use super::{Errors, Line, Path, SPEC, each, formats, has, names, quota, text};

pub(super) const NODE: &[Line] = &[
    // Taints were annotations once, and complaints still say so.
    ("spec", Called("metadata", &Like(TAINTS))),
    ("", Like(AMOUNTS)),
    ("spec.podCIDRs[]", Text(formats::cidr)),
    ("spec.podCIDRs", Must(one_of_each, "may specify no more than one CIDR for each IP family")),
    ("spec", Update(assigned)),
    ("spec.externalID", Frozen("may not be updated")),
];

pub(super) const STATUS: &[Line] = &[("", Like(AMOUNTS))];

const AMOUNTS: &[Line] = &[("status.capacity[]|allocatable[]", With(amount))];
const TAINTS: &[Line] = &[
    ("taints[].key", Text(names::label_key)),
    ("taints[].value", Text(names::label_value)),
    ("taints[].effect", OneOf(&["NoSchedule", "PreferNoSchedule", "NoExecute"])),
    ("", With(distinct)),
];

fn amount(errors: &mut Errors, amount: &Value, path: &Path<'_>) {
    quota::amount(errors, path.entry(), amount, &path.list().to(path.entry()));
}

fn distinct(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let mut seen = BTreeSet::new();
    for (path, taint) in each(spec, path, "taints") {
        if !seen.insert((text(taint, "key"), text(taint, "effect"))) {
            let detail = "taints must be unique by key and effect pair".to_owned();
            errors.add(FieldError { detail, ..FieldError::duplicate(path, taint.clone()) });
        }
    }
}

fn one_of_each(ranges: &Value) -> bool {
    let is_v6 = |at: usize| ranges[at].as_str().map(|range| range.contains(':'));
    is_v6(1).is_none() || (is_v6(0) != is_v6(1) && is_v6(2).is_none())
}

/// Once assigned, a node's address ranges and its identity at the provider stay.
fn assigned(now: &Value, then: &Value) -> Vec<FieldError> {
    let changed =
        ["podCIDRs", "providerID"].into_iter().filter(|key| has(then, key) && now[*key] != then[*key]);
    let why = |name: &str| format!("node updates may not change {name} except from \"\" to valid");
    changed.map(|key| FieldError::forbidden(SPEC.to(key), why(key.trim_end_matches('s')))).collect()
}
