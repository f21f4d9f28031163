//! Minimal test nodes and pods, in which a test overrides only the fields it needs.

use k8s_openapi::api::core::v1::Pod;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{Decision, NodeInfo, PodInfo};

/// Deserializes an object from a JSON value.
///
/// # Panics
/// Panics if the value does not deserialize as `T`.
#[must_use]
pub fn parse<T: DeserializeOwned>(value: Value) -> T {
    kube_ctrl_json::from_value(&value).expect("the test's object is well-formed")
}

/// Deep-merges the fields of `extra` into `target`; arrays and scalars are replaced.
pub fn merge(target: &mut Value, extra: Value) {
    match (target, extra) {
        (Value::Object(target), Value::Object(extra)) => {
            for (key, value) in extra {
                merge(target.entry(key).or_insert(Value::Null), value);
            }
        }
        (target, extra) => *target = extra,
    }
}

/// A node with 8 CPUs, 8 GiB of memory and room for 110 pods, with `extra` [merged](merge) in.
///
/// # Panics
/// Panics if the merged object is not a valid Node.
#[must_use]
pub fn node(name: &str, extra: Value) -> NodeInfo {
    let allocatable = json!({"cpu": "8", "memory": "8Gi", "pods": "110"});
    let mut node = json!({"metadata": {"name": name}, "status": {"allocatable": allocatable}});
    merge(&mut node, extra);
    NodeInfo::parse(&parse(node)).expect("the test's quantities are well-formed")
}

/// A pod in namespace `ns` with one container and its name as the UID, with `extra` [merged](merge) in.
///
/// # Panics
/// Panics if the merged object is not a valid Pod.
#[must_use]
pub fn pod(name: &str, extra: Value) -> PodInfo {
    let mut pod = json!({"metadata": {"name": name, "namespace": "ns", "uid": name}, "spec": {"containers": [{"name": "c"}]}});
    merge(&mut pod, extra);

    // Decoding may drop `spec.workloadRef`, so that is taken from the text, as for a watched pod.
    let text = pod.to_string();
    let mut pod = parse::<Pod>(pod);
    crate::workload::preserve_workload_ref(&mut pod, &text);
    PodInfo::parse(pod).expect("the test's quantities are well-formed")
}

/// The chosen node, or the failure message without its PostFilter part.
#[must_use]
pub fn outcome(decision: &Decision) -> String {
    if let Some(node) = decision.node() {
        return node.to_string();
    }

    // The PostFilter part follows the first sentence.
    let mut message = decision.message();
    if let Some(full_stop) = message.find(". ") {
        message.truncate(full_stop + 1);
    }
    message
}
