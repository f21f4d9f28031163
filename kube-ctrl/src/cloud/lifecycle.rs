//! Nodes whose machines are gone or switched off.

use super::node::find;
use super::{CloudProvider, Instance};
use crate::Result;
use crate::nodelifecycle::{is_ready, taints};
use crate::runner::{
    Action, Announce, Delete, Informer, Informers, Key, Note, Patch, Plan, Reconcile, Severity, Target,
    Wiring, reference,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const SHUT_DOWN: &str = "node.cloudprovider.kubernetes.io/shutdown";

/// The controller `cloud-node-lifecycle-controller`. It queries the cloud provider only for nodes that are not ready,
/// since a ready node has an instance.
#[derive(Debug)]
pub struct CloudNodeLifecycleController {
    nodes: Informer<Node>,
    cloud: Arc<dyn CloudProvider>,
    period: Duration,
}

/// A node, and its instance if the cloud provider was queried.
#[derive(Debug)]
pub struct View {
    pub(super) node: Arc<Node>,
    pub(super) machine: Machine,
}

/// What is known of a node's machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Machine {
    Runs,
    ShutDown,
    Gone,
}

impl CloudNodeLifecycleController {
    /// Creates a controller that checks each node that is not ready once per period.
    pub fn new(informers: &Arc<Informers>, cloud: Arc<dyn CloudProvider>, period: Duration) -> Self {
        Self { nodes: informers.get(), cloud, period }
    }
}

impl Reconcile for CloudNodeLifecycleController {
    type View = View;

    fn name(&self) -> &'static str {
        "cloud-node-lifecycle-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Node>();
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let Some(node) = self.nodes.get(key) else { return Ok(None) };
        let machine = match is_ready(&node) {
            true => Machine::Runs,
            false => match find(self.cloud.as_ref(), &node).await? {
                None => Machine::Gone,
                Some(Instance { is_shut_down: true, .. }) => Machine::ShutDown,
                Some(_) => Machine::Runs,
            },
        };
        Ok(Some(View { node, machine }))
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        let plan = Plan::of(steps(view, now));
        if is_ready(&view.node) { plan } else { plan.again_after(self.period) }
    }
}

pub(super) fn steps(view: &View, now: Timestamp) -> Vec<Action> {
    let node = view.node.as_ref();
    let is_marked = taints(node).iter().any(|taint| taint.key == SHUT_DOWN);
    let mut taints: Vec<Taint> =
        taints(node).iter().filter(|taint| taint.key != SHUT_DOWN).cloned().collect();
    match view.machine {
        Machine::Gone => {
            let name = node.metadata.name.as_deref().unwrap_or_default();
            let message = format!("Deleting node {name} because it does not exist in the cloud provider");
            let note =
                Note { about: reference(node), severity: Severity::Normal, reason: "DeletingNode", message };
            let failed = ("DeletingNodeFailed", format!("Failed deleting node {name}: ").into());
            let announce = Some(Announce { about: reference(node), done: None, failed });
            return vec![note.into(), Delete { announce, ..Delete::of(Target::of(node)) }.into()];
        }
        Machine::ShutDown if !is_marked => {
            let since = Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(now));
            taints.push(Taint {
                key: SHUT_DOWN.to_owned(),
                effect: "NoSchedule".to_owned(),
                time_added: since,
                ..Taint::default()
            });
        }
        Machine::Runs if is_marked => {}
        _ => return Vec::new(),
    }
    let body =
        json!({"metadata": {"resourceVersion": node.metadata.resource_version}, "spec": {"taints": taints}});
    vec![Patch { target: Target::of(node), subresource: None, body }.into()]
}
