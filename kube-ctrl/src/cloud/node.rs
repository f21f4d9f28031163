//! Initializes nodes from their cloud instance, and keeps their addresses up to date.

use super::{CloudProvider, Instance};
use crate::error::{Error, Result};
use crate::objects::nodes::{REGION_LABEL, ZONE_LABEL, taints};
use crate::runner::{
    Action, EventToRecord, Informer, Informers, Key, Patch, Plan, Reconcile, Severity, Target, Wiring,
    reference,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use serde_json::{Map, Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The taint that keeps pods off a node until the cloud provider has initialized it.
const UNINITIALIZED_TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";

/// The `cloud-node-controller`, which sets a node's provider ID, labels and addresses from its cloud instance.
#[derive(Debug)]
pub(crate) struct CloudNodeController {
    nodes: Informer<Node>,
    cloud: Arc<dyn CloudProvider>,
    period: Duration,
}

/// A node and its cloud instance.
#[derive(Debug)]
pub(crate) struct CloudNodeReconcileInput {
    pub(super) node: Arc<Node>,
    pub(super) instance: Instance,
}

impl CloudNodeController {
    /// Creates a controller that updates node addresses once per period.
    pub(crate) fn new(informers: &Arc<Informers>, cloud: Arc<dyn CloudProvider>, period: Duration) -> Self {
        Self { nodes: informers.get(), cloud, period }
    }
}

/// Looks up a node's cloud instance. Returns `None` if the instance no longer exists.
pub(super) async fn find_instance(cloud: &dyn CloudProvider, node: &Node) -> Result<Option<Instance>> {
    // A provider without instance support is an error, not evidence that the instance is gone.
    let Some(instances) = cloud.instances() else {
        return Err(Error::Pending(format!("cloud provider {}: instances are not supported", cloud.name())));
    };
    instances
        .find(node)
        .await
        .map_err(|error| Error::Pending(format!("cloud provider {}: {error}", cloud.name())))
}

fn is_uninitialized(node: &Node) -> bool {
    taints(node).iter().any(|taint| taint.key == UNINITIALIZED_TAINT)
}

impl Reconcile for CloudNodeController {
    type View = CloudNodeReconcileInput;

    fn name(&self) -> &'static str {
        "cloud-node-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        // Other changes, such as heartbeats, would cost a call to the cloud each. The period covers addresses.
        wiring.watch::<Node>(|change| match &change.new {
            Some(node) if change.old.is_none() || is_uninitialized(node) => vec![Key::of(node.as_ref())],
            _ => Vec::new(),
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<CloudNodeReconcileInput>> {
        let Some(node) = self.nodes.get(key) else { return Ok(None) };
        match find_instance(self.cloud.as_ref(), &node).await? {
            Some(instance) => Ok(Some(CloudNodeReconcileInput { node, instance })),
            None => Err(Error::Pending(format!(
                "cloud provider {} has no instance for node {key}",
                self.cloud.name()
            ))),
        }
    }

    fn plan(&self, view: &CloudNodeReconcileInput, _: Timestamp) -> Plan {
        Plan::of(plan_actions(view)).again_after(self.period)
    }
}

/// Returns the node labels for an instance: the well-known ones under their stable and beta names, and its own.
fn instance_labels(instance: &Instance) -> Map<String, Value> {
    let mut labels = Map::new();
    if !instance.instance_type.is_empty() {
        labels.insert("node.kubernetes.io/instance-type".to_owned(), json!(instance.instance_type));
        labels.insert("beta.kubernetes.io/instance-type".to_owned(), json!(instance.instance_type));
    }
    if !instance.zone.is_empty() {
        labels.insert(ZONE_LABEL.to_owned(), json!(instance.zone));
        labels.insert("failure-domain.beta.kubernetes.io/zone".to_owned(), json!(instance.zone));
    }
    if !instance.region.is_empty() {
        labels.insert(REGION_LABEL.to_owned(), json!(instance.region));
        labels.insert("failure-domain.beta.kubernetes.io/region".to_owned(), json!(instance.region));
    }

    for (name, value) in &instance.labels {
        labels.insert(name.clone(), json!(value));
    }
    labels
}

pub(super) fn plan_actions(view: &CloudNodeReconcileInput) -> Vec<Action> {
    let node = view.node.as_ref();
    let instance = &view.instance;
    let mut actions = Vec::new();

    let current = node.status.as_ref().and_then(|status| status.addresses.as_deref()).unwrap_or_default();
    if !instance.addresses.is_empty() && current != instance.addresses {
        let body = json!({"status": {"addresses": instance.addresses}});
        actions.push(Patch { target: Target::of(node), subresource: Some("status"), body }.into());
    }
    if !is_uninitialized(node) {
        return actions;
    }

    // One patch sets the labels and removes the taint, so that no pod is scheduled without them.
    let remaining: Vec<&Taint> =
        taints(node).iter().filter(|taint| taint.key != UNINITIALIZED_TAINT).collect();
    let mut spec = json!({"taints": remaining});
    if node.spec.as_ref().is_none_or(|spec| spec.provider_id.is_none()) && !instance.provider_id.is_empty() {
        spec["providerID"] = json!(instance.provider_id);
    }
    let body =
        json!({"metadata": {"uid": node.metadata.uid, "labels": instance_labels(instance)}, "spec": spec});
    actions.push(Patch { target: Target::of(node), subresource: None, body }.into());

    let message = "Node synced successfully".to_owned();
    actions.push(
        EventToRecord { about: reference(node), severity: Severity::Normal, reason: "Synced", message }
            .into(),
    );
    actions
}
