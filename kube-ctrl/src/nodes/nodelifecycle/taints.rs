//! Derives a node's taints from its conditions.

use crate::objects::nodes::{self, taints};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// The key of the `NoSchedule` taint that a node gets while a condition has a status.
struct ConditionTaint {
    type_: &'static str,
    status: &'static str,
    key: &'static str,
}

const CONDITION_TAINTS: [ConditionTaint; 6] = [
    ConditionTaint { type_: "Ready", status: "False", key: NOT_READY },
    ConditionTaint { type_: "Ready", status: "Unknown", key: UNREACHABLE },
    ConditionTaint { type_: "MemoryPressure", status: "True", key: "node.kubernetes.io/memory-pressure" },
    ConditionTaint { type_: "DiskPressure", status: "True", key: "node.kubernetes.io/disk-pressure" },
    ConditionTaint {
        type_: "NetworkUnavailable",
        status: "True",
        key: "node.kubernetes.io/network-unavailable",
    },
    ConditionTaint { type_: "PIDPressure", status: "True", key: "node.kubernetes.io/pid-pressure" },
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
    let mut required = Vec::new();
    for taint in &CONDITION_TAINTS {
        if nodes::condition_status(node, taint.type_) == Some(taint.status) {
            required.push((taint.key, "NoSchedule"));
        }
    }
    if node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true) {
        required.push((UNSCHEDULABLE, "NoSchedule"));
    }
    if mode != NoExecuteTaintUpdate::Remove
        && let Some(key) = no_execute_taint_key(node)
    {
        required.push((key, "NoExecute"));
    }

    // A taint that is still required stays as it is, with its `timeAdded`.
    let mut desired = taints(node).to_vec();
    desired.retain(|taint| {
        !is_managed(taint) || required.iter().any(|&(key, effect)| taint.key == key && taint.effect == effect)
    });

    for (key, effect) in required {
        let is_deferred = effect == "NoExecute" && mode == NoExecuteTaintUpdate::KeepExisting;
        if !is_deferred && !desired.iter().any(|taint| taint.key == key && taint.effect == effect) {
            desired.push(Taint {
                key: key.into(),
                effect: effect.into(),
                time_added: Some(Time(now)),
                ..Taint::default()
            });
        }
    }
    if desired == taints(node) { None } else { Some(desired) }
}

fn is_managed(taint: &Taint) -> bool {
    let key = taint.key.as_str();
    match taint.effect.as_str() {
        "NoSchedule" => key == UNSCHEDULABLE || CONDITION_TAINTS.iter().any(|managed| managed.key == key),
        "NoExecute" => key == NOT_READY || key == UNREACHABLE,
        _ => false,
    }
}
