//! Validates objects of the built-in kinds, with upstream's error messages and, as far as clients can tell,
//! in upstream's order.
//!
//! [`tables`] lists each kind's rules: a field path ([`rule_tree`]) and a constraint on its value or its
//! updates ([`check`]). An update that leaves an invalid field unchanged passes ([`ratchet`]).
//!
//! Unlike upstream, most errors show a struct as the client wrote it rather than in Go's format, and errors
//! about immutable fields include no diff.

mod affinity;
pub(super) mod allocation;
pub(super) mod annotations;
mod autoscaler;
pub(super) mod certificate;
mod check;
mod classes;
mod cluster_network;
mod container;
mod device;
mod device_capacity;
mod downward;
mod endpoints;
mod environment;
mod errors;
mod event;
mod flow_control;
pub(super) mod formats;
mod indexed_job;
mod ingress;
mod job;
mod job_policies;
mod job_status;
mod label_keys;
mod load_balancer;
mod mounts;
mod network_policy;
mod node;
mod object;
pub(super) mod path;
mod persistent_volume;
mod pod;
mod pod_certificate;
mod pod_spec;
mod pod_status;
mod pod_update;
mod probe;
mod pvc;
mod quota;
pub(super) mod ratchet;
mod rbac;
mod registration;
mod requirements;
mod resource_slice;
mod resources;
mod restart;
mod rule_tree;
mod schedule;
mod scheduling_gates;
mod security;
mod selector;
mod service;
mod stateful;
mod status;
mod storage;
mod strict_ip;
pub(super) mod tables;
mod trust_bundle;
mod versioned_pod_spec;
mod volume;
mod volume_source;
mod windows;
mod workload;

#[cfg(test)]
mod tests;

use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::names;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use check::{FieldConstraint, FieldRule};
use errors::ErrorList;
use path::{FieldPath, ROOT, SPEC};
use rule_tree::CompiledFieldRules;
use selector::{WorkloadKind, label_selector, validate_workload_selector};

pub(super) const PROTOCOLS: &[&str] = &["SCTP", "TCP", "UDP"];

/// Whether the object has not been stored yet. Some checks apply only on create.
pub(super) fn is_new(object: &Value) -> bool {
    object.at("/metadata/resourceVersion").and_then(Value::as_str).is_none_or(str::is_empty)
}

/// Returns a string field; empty if it is absent.
pub(super) fn text<'v>(object: &'v Value, key: &str) -> &'v str {
    object.field(key).and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn number(object: &Value, key: &str) -> Option<i64> {
    object.field(key).and_then(Value::as_i64)
}

pub(super) fn is_true(object: &Value, key: &str) -> bool {
    object.field(key) == Some(&Value::Bool(true))
}

/// Returns the items of a list field; empty if it is absent.
pub(super) fn items<'v>(object: &'v Value, key: &str) -> &'v [Value] {
    object.field(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// Iterates over the items of a list field, with their field paths.
pub(super) fn each<'v, 'p>(
    object: &'v Value,
    path: &'p FieldPath<'p>,
    key: &'p str,
) -> impl Iterator<Item = (FieldPath<'p>, &'v Value)> {
    items(object, key).iter().enumerate().map(move |(index, item)| (path.child(key).index(index), item))
}

/// Whether a list field has at least one item.
fn has_items(object: &Value, key: &str) -> bool {
    !items(object, key).is_empty()
}

/// Iterates over the strings in a list field.
fn strings<'v>(object: &'v Value, key: &str) -> impl Iterator<Item = &'v str> {
    items(object, key).iter().filter_map(Value::as_str)
}

/// Iterates over the entries of a map field.
fn entries<'v>(object: &'v Value, key: &str) -> impl Iterator<Item = (&'v String, &'v Value)> {
    object.field(key).and_then(Value::as_object).into_iter().flatten()
}

/// Parses a quantity such as `500m`; `None` if the value is not a string or is malformed.
fn parse_quantity(value: &Value) -> Option<Quantity> {
    value.as_str()?.parse().ok()
}

/// Whether a field is present and not `null`.
fn has(object: &Value, key: &str) -> bool {
    object.field(key).is_some_and(|value| !value.is_null())
}
