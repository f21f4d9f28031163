//! Deletes nodes whose cloud instance no longer exists, and taints those whose instance is shut down.

use super::node::find_instance;
use super::{CloudProvider, Instance};
use crate::error::Result;
use crate::objects::nodes::{is_ready, taints};
use crate::runner::{
    Action, Delete, EventToRecord, Informer, Informers, Key, Patch, Plan, Reconcile, Severity,
    SuccessFailureEvents, Target, Wiring, reference,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const SHUTDOWN_TAINT: &str = "node.cloudprovider.kubernetes.io/shutdown";

/// The controller `cloud-node-lifecycle-controller`. It queries the cloud provider only for nodes that are not ready,
/// since a ready node has an instance.
#[derive(Debug)]
pub(crate) struct CloudNodeLifecycleController {
    nodes: Informer<Node>,
    cloud: Arc<dyn CloudProvider>,
    period: Duration,
}

/// A node, and its instance if the cloud provider was queried.
#[derive(Debug)]
pub(crate) struct CloudNodeLifecycleReconcileInput {
    pub(super) node: Arc<Node>,
    pub(super) instance_state: CloudInstanceState,
}

/// The state of a node's cloud instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CloudInstanceState {
    Running,
    ShutDown,
    NotFound,
}

impl CloudNodeLifecycleController {
    /// Creates a controller that checks each node that is not ready once per period.
    pub(crate) fn new(informers: &Arc<Informers>, cloud: Arc<dyn CloudProvider>, period: Duration) -> Self {
        Self { nodes: informers.get(), cloud, period }
    }
}

impl Reconcile for CloudNodeLifecycleController {
    type View = CloudNodeLifecycleReconcileInput;

    fn name(&self) -> &'static str {
        "cloud-node-lifecycle-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Node>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<CloudNodeLifecycleReconcileInput>> {
        let Some(node) = self.nodes.get(key) else { return Ok(None) };
        let instance_state = if is_ready(&node) {
            CloudInstanceState::Running
        } else {
            match find_instance(self.cloud.as_ref(), &node).await? {
                None => CloudInstanceState::NotFound,
                Some(Instance { is_shut_down: true, .. }) => CloudInstanceState::ShutDown,
                Some(_) => CloudInstanceState::Running,
            }
        };
        Ok(Some(CloudNodeLifecycleReconcileInput { node, instance_state }))
    }

    fn plan(&self, view: &CloudNodeLifecycleReconcileInput, now: Timestamp) -> Plan {
        let plan = Plan::of(plan_actions(view, now));
        if is_ready(&view.node) { plan } else { plan.again_after(self.period) }
    }
}

pub(super) fn plan_actions(view: &CloudNodeLifecycleReconcileInput, now: Timestamp) -> Vec<Action> {
    let node = view.node.as_ref();
    let is_tainted = taints(node).iter().any(|taint| taint.key == SHUTDOWN_TAINT);
    match view.instance_state {
        CloudInstanceState::NotFound => delete_node(node),
        CloudInstanceState::ShutDown if !is_tainted => {
            let mut taints = taints(node).to_vec();
            taints.push(Taint {
                key: SHUTDOWN_TAINT.to_owned(),
                effect: "NoSchedule".to_owned(),
                time_added: Some(Time(now)),
                ..Taint::default()
            });
            vec![set_taints(node, &taints)]
        }
        CloudInstanceState::Running if is_tainted => {
            let mut taints = taints(node).to_vec();
            taints.retain(|taint| taint.key != SHUTDOWN_TAINT);
            vec![set_taints(node, &taints)]
        }
        CloudInstanceState::ShutDown | CloudInstanceState::Running => Vec::new(),
    }
}

fn delete_node(node: &Node) -> Vec<Action> {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let event = EventToRecord {
        about: reference(node),
        severity: Severity::Normal,
        reason: "DeletingNode",
        message: format!("Deleting node {name} because it does not exist in the cloud provider"),
    };

    let failed = ("DeletingNodeFailed", format!("Failed deleting node {name}: ").into());
    let announce = Some(SuccessFailureEvents { about: reference(node), done: None, failed });
    vec![event.into(), Delete { announce, ..Delete::of(Target::of(node)) }.into()]
}

fn set_taints(node: &Node, taints: &[Taint]) -> Action {
    // A merge patch replaces the whole list, so the resource version protects the taints that others add.
    let body =
        json!({"metadata": {"resourceVersion": node.metadata.resource_version}, "spec": {"taints": taints}});
    Patch { target: Target::of(node), subresource: None, body }.into()
}
