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
    if view.registration == Registration::Removed {
        let message = |name: &str| format!("Node {name} event: Removing Node {name} from Controller");
        return Plan::of(vec![node_event(node, "RemovingNode", message)]);
    }

    let registered = (view.registration == Registration::Added).then(|| {
        node_event(node, "RegisteredNode", |name| {
            format!("Node {name} event: Registered Node {name} in Controller")
        })
    });
    let mut actions: Vec<Action> = registered.into_iter().collect();
    if health::is_heartbeat_expired(node, &view.heartbeat, view.grace, now)
        && let Some(updated) = health::with_unknown_conditions(node, now)
    {
        let was_ready = nodes::is_ready(node);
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

    // A kubelet that reports its node as not ready still reports the readiness of its pods.
    if health::is_unreachable(node) {
        let ready_pods = view.pods.iter().filter(|pod| pods::is_ready(pod));
        let pod_updates: Vec<Action> = ready_pods.flat_map(|pod| mark_pod_not_ready(pod, now)).collect();
        actions.extend((!pod_updates.is_empty()).then_some(Action::Together(pod_updates)));
    }
    actions.extend(sync_beta_labels(node));
    Plan::of(actions)
}

/// Copies the OS and architecture labels to their beta names, which old manifests select.
fn sync_beta_labels(node: &Node) -> Option<Action> {
    let labels = node.metadata.labels.as_ref()?;
    let outdated: BTreeMap<_, _> = ["beta.kubernetes.io/os", "beta.kubernetes.io/arch"]
        .into_iter()
        .filter_map(|beta| Some((beta, labels.get(beta.strip_prefix("beta.")?)?)))
        .filter(|(beta, value)| labels.get(*beta) != Some(value))
        .collect();
    if outdated.is_empty() {
        return None;
    }

    let body = json!({"metadata": {"labels": outdated}});
    Some(Patch { target: Target::of(node), subresource: None, body }.into())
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
    [patch_pod_status(pod, ready, None), event.into()]
}
