//! Derives a node's taints from its conditions.

use crate::objects::nodes::{self, taints};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// Maps a node condition type and status to the key of a `NoSchedule` taint.
const CONDITION_TAINTS: [(&str, &str, &str); 6] = [
    ("Ready", "False", NOT_READY),
    ("Ready", "Unknown", UNREACHABLE),
    ("MemoryPressure", "True", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "True", "node.kubernetes.io/disk-pressure"),
    ("NetworkUnavailable", "True", "node.kubernetes.io/network-unavailable"),
    ("PIDPressure", "True", "node.kubernetes.io/pid-pressure"),
];
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// Returns the key of the `NoExecute` taint that a node's `Ready` condition requires, if any.
pub(super) fn no_execute_taint_key(node: &Node) -> Option<&'static str> {
    match nodes::condition_status(node, "Ready") {
        Some("False") => Some(NOT_READY),
        Some("Unknown") => Some(UNREACHABLE),
        _ => None,
    }
}

/// Whether a node needs no `NoExecute` taint or already has one. Swapping `not-ready` and `unreachable` is
/// not rate limited.
pub(super) fn has_required_no_execute_taint(node: &Node) -> bool {
    no_execute_taint_key(node).is_none()
        || taints(node).iter().any(|taint| taint.effect == "NoExecute" && is_managed(taint))
}

/// How to update a node's `not-ready` and `unreachable` `NoExecute` taints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoExecuteTaintUpdate {
    /// Add the `not-ready` or `unreachable` taint that the node's `Ready` condition requires, and remove the
    /// other one.
    Apply,
    /// Add no `NoExecute` taint, but remove any that the node's `Ready` condition no longer requires.
    KeepExisting,
    /// Remove both the `not-ready` and the `unreachable` taint.
    Remove,
}

/// Returns a node's desired taints, or `None` if they are up to date. Taints that this controller does not
/// manage are kept in order.
pub(super) fn desired_taints(node: &Node, mode: NoExecuteTaintUpdate, now: Timestamp) -> Option<Vec<Taint>> {
    let unschedulable = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
    let bad =
        CONDITION_TAINTS.iter().filter(|(type_, bad, _)| nodes::condition_status(node, type_) == Some(bad));
    let mut keys: Vec<&str> = bad.map(|(.., key)| *key).collect();
    keys.extend(unschedulable.then_some(UNSCHEDULABLE));
    let mut desired: Vec<(&str, &str)> = keys.into_iter().map(|key| (key, "NoSchedule")).collect();
    if mode != NoExecuteTaintUpdate::Remove {
        desired.extend(no_execute_taint_key(node).map(|key| (key, "NoExecute")));
    }
    let same = |taint: &Taint, (key, effect): &(&str, &str)| taint.key == *key && taint.effect == *effect;
    let mut result: Vec<Taint> = taints(node).to_vec();
    result.retain(|taint| !is_managed(taint) || desired.iter().any(|desired| same(taint, desired)));
    for next in desired {
        let is_deferred = next.1 == "NoExecute" && mode == NoExecuteTaintUpdate::KeepExisting;
        if !is_deferred && !result.iter().any(|taint| same(taint, &next)) {
            result.push(Taint {
                key: next.0.into(),
                effect: next.1.into(),
                time_added: Some(Time(now)),
                ..Taint::default()
            });
        }
    }
    (result != taints(node)).then_some(result)
}

fn is_managed(taint: &Taint) -> bool {
    let key = taint.key.as_str();
    match taint.effect.as_str() {
        "NoSchedule" => {
            key == UNSCHEDULABLE || CONDITION_TAINTS.iter().any(|(.., managed_key)| *managed_key == key)
        }
        "NoExecute" => key == NOT_READY || key == UNREACHABLE,
        _ => false,
    }
}
