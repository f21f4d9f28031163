//! Plans the status, taint and pod updates for one node.

use super::eviction_limiter::EvictionDecision;
use super::taints::{self, NoExecuteTaintUpdate};
use super::{NodeLifecycleReconcileInput, Registration, health};
use crate::objects::nodes;
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, EventToRecord, Patch, Plan, Severity, Target, patch_pod_status, reference};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Plans one reconcile of a node. If its heartbeat has expired, only its conditions are updated; taints and
/// pod readiness follow in the next reconcile.
pub(super) fn plan(view: &NodeLifecycleReconcileInput, now: Timestamp) -> Plan {
    let node = view.node.as_ref();
    let name = node.metadata.name.as_deref().unwrap_or_default();
    if view.registration == Registration::Removed {
        let message = format!("Node {name} event: Removing Node {name} from Controller");
        return Plan::of(vec![EventToRecord::normal(node, "RemovingNode", message).into()]);
    }

    let mut actions: Vec<Action> = Vec::new();
    if view.registration == Registration::Added {
        let message = format!("Node {name} event: Registered Node {name} in Controller");
        actions.push(EventToRecord::normal(node, "RegisteredNode", message).into());
    }

    if health::is_heartbeat_expired(node, &view.heartbeat, view.grace, now)
        && let Some(updated) = health::with_unknown_conditions(node, now)
    {
        actions.push(Action::UpdateStatus(updated.into()));
        if nodes::is_ready(node) {
            let message = format!("Node {name} status is now: NodeNotReady");
            actions.push(EventToRecord::normal(node, "NodeNotReady", message).into());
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

    // A kubelet that reports its node as not ready still reports the readiness of its pods.
    if health::is_unreachable(node) {
        let ready_pods = view.pods.iter().filter(|pod| pods::is_ready(pod));
        let pod_updates: Vec<Action> = ready_pods.flat_map(|pod| mark_pod_not_ready(pod, now)).collect();
        if !pod_updates.is_empty() {
            actions.push(Action::Together(pod_updates));
        }
    }

    if let Some(patch) = sync_beta_labels(node) {
        actions.push(patch);
    }
    Plan::of(actions)
}

/// Copies the OS and architecture labels to their beta names, which old manifests select.
fn sync_beta_labels(node: &Node) -> Option<Action> {
    let labels = node.metadata.labels.as_ref()?;
    let mut outdated = BTreeMap::new();
    for beta in ["beta.kubernetes.io/os", "beta.kubernetes.io/arch"] {
        if let Some(value) = labels.get(beta.trim_prefix("beta."))
            && labels.get(beta) != Some(value)
        {
            outdated.insert(beta, value);
        }
    }
    if outdated.is_empty() {
        return None;
    }

    let body = json!({"metadata": {"labels": outdated}});
    Some(Patch { target: Target::of(node), subresource: None, body }.into())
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
    [patch_pod_status(pod, ready, None), event.into()]
}
