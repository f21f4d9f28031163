//! Plans the status, taint and pod updates for one node.

use super::eviction_limiter::EvictionDecision;
use super::taints::{self, NoExecuteTaintUpdate};
use super::{NodeLifecycleReconcileInput, health};
use crate::pods::{self, Pod};
use crate::runner::{Action, EventToRecord, Patch, Plan, Severity, Target, reference};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use std::sync::Arc;

/// Plans one reconcile of a node. If its heartbeat has expired, only its conditions are updated; taints and
/// pod readiness follow in the next reconcile.
pub(super) fn plan(view: &NodeLifecycleReconcileInput, now: Timestamp) -> Plan {
    let node = view.node.as_ref();
    let registered = view.is_new.then(|| {
        node_event(node, "RegisteredNode", |name| {
            format!("Node {name} event: Registered Node {name} in Controller")
        })
    });
    let mut actions: Vec<Action> = registered.into_iter().collect();
    if health::is_heartbeat_expired(node, &view.heartbeat, view.grace, now)
        && let Some(updated) = health::with_unknown_conditions(node, now)
    {
        let was_ready = health::is_ready(node);
        actions.push(Action::UpdateStatus(updated.into()));
        if was_ready {
            actions.push(node_event(node, "NodeNotReady", |name| {
                format!("Node {name} status is now: NodeNotReady")
            }));
        }
        return Plan::of(actions);
    }
    let mode = match view.eviction {
        EvictionDecision::Allowed => NoExecuteTaintUpdate::Apply,
        EvictionDecision::RateLimited => NoExecuteTaintUpdate::KeepExisting,
        EvictionDecision::Disabled => NoExecuteTaintUpdate::Remove,
    };
    if let Some(taints) = taints::desired_taints(node, mode, now) {
        let body = json!({"metadata": {"resourceVersion": node.metadata.resource_version}, "spec": {"taints": taints}});
        actions.push(Patch { target: Target::of(node), subresource: None, body }.into());
    }
    let reported = health::condition_status(node, "Ready").is_some();
    if reported && !health::is_ready(node) {
        let ready_pods = view.pods.iter().filter(|pod| pods::is_ready(pod) && !pods::is_terminal(pod));
        let affected = ready_pods.filter(|pod| is_affected(pod, node));
        let pod_updates: Vec<Action> = affected.flat_map(|pod| mark_pod_not_ready(pod, now)).collect();
        actions.extend((!pod_updates.is_empty()).then_some(Action::Together(pod_updates)));
    }
    Plan::of(actions)
}

/// Whether a node that is not ready makes this pod unusable. A pod in the host's network does not need the pod
/// network, for which every node waits at its first start.
pub(super) fn is_affected(pod: &Pod, node: &Node) -> bool {
    let message = health::condition(node, "Ready").and_then(|ready| ready.message.as_deref());
    let lacks_only_network =
        message.is_some_and(|text| text.starts_with("container runtime network not ready"));
    !(lacks_only_network && pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true)))
}

fn node_event(node: &Node, reason: &'static str, message: impl FnOnce(&str) -> String) -> Action {
    let message = message(node.metadata.name.as_deref().unwrap_or_default());
    EventToRecord { about: reference(node), severity: Severity::Normal, reason, message }.into()
}

/// Sets a pod's `Ready` condition to false, which removes it from Service endpoints, because its state is unknown.
fn mark_pod_not_ready(pod: &Arc<Pod>, now: Timestamp) -> [Action; 2] {
    let ready = pods::condition(pod, "Ready").cloned().map(|ready| PodCondition {
        status: "False".into(),
        last_transition_time: Some(Time(now)),
        ..ready
    });
    let event = EventToRecord {
        about: reference(pod.as_ref()),
        severity: Severity::Warning,
        reason: "NodeNotReady",
        message: "Node is not ready".into(),
    };
    [pods::patch_status(pod, ready, None), event.into()]
}
