//! What is wrong with objects of the built-in kinds, in upstream's words and, as far as clients can tell, its order.
//!
//! [`tables`] names each kind's lines: a path ([`checks`]) and what the value there must be or stay ([`check`]). An update
//! that leaves a wrong field as it was passes ([`ratchet`]).
//!
//! Unlike upstream, most complaints show a structure as the client wrote it and not as Go holds it, and no list of differences
//! follows a complaint about a change.

mod access;
mod affinity;
pub(super) mod allocation;
pub(super) mod annotations;
mod autoscaler;
mod balancer;
pub(super) mod certificate;
mod check;
mod checks;
mod claim;
mod classes;
mod cluster_network;
mod container;
mod device;
mod device_slice;
mod downward;
mod endpoints;
mod environment;
mod errors;
mod event;
mod failure;
mod flow;
pub(super) mod formats;
mod gated;
mod indexes;
mod job;
mod job_status;
mod label_keys;
mod mounts;
mod network;
mod network_policy;
mod node;
mod object;
pub(super) mod path;
mod persistent;
mod pod;
mod pod_certificate;
mod pod_level;
mod pod_spec;
mod pod_status;
mod pod_update;
mod probe;
mod quota;
mod ratchet;
mod registration;
mod requirements;
mod resources;
mod restart;
mod schedule;
mod security;
mod selector;
mod service;
mod source;
mod stateful;
mod status;
mod storage;
mod strict_ip;
pub(super) mod tables;
mod trust_bundle;
mod volume;
mod windows;
mod workload;

#[cfg(test)]
mod tests;

use kube_api_schema::names;
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use check::{Check, Line};
use checks::Checks;
use errors::Errors;
use path::{Path, ROOT, SPEC};
use selector::{label_selector, selector_of_template};

pub(super) const PROTOCOLS: &[&str] = &["SCTP", "TCP", "UDP"];

/// Whether nobody has stored the object yet: some checks are about new ones only.
pub(super) fn is_new(object: &Value) -> bool {
    object.at("/metadata/resourceVersion").and_then(Value::as_str).is_none_or(str::is_empty)
}

/// The text of a field; empty when there is none.
pub(super) fn text<'v>(object: &'v Value, key: &str) -> &'v str {
    object.field(key).and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn number(object: &Value, key: &str) -> Option<i64> {
    object.field(key).and_then(Value::as_i64)
}

pub(super) fn is_true(object: &Value, key: &str) -> bool {
    object.field(key) == Some(&Value::Bool(true))
}

/// The elements of a list.
pub(super) fn items<'v>(object: &'v Value, key: &str) -> &'v [Value] {
    object.field(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// The elements of a list with their paths.
pub(super) fn each<'v, 'p>(
    object: &'v Value,
    path: &'p Path<'p>,
    key: &'p str,
) -> impl Iterator<Item = (Path<'p>, &'v Value)> {
    items(object, key).iter().enumerate().map(move |(at, element)| (path.to(key).item(at), element))
}

/// Whether a field is there.
fn has(object: &Value, key: &str) -> bool {
    object.field(key).is_some_and(|value| !value.is_null())
}
