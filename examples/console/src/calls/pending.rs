//! Explains why a pod is pending by running one scheduling cycle against the current cluster state.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Node, Pod, PodSpec};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Client, Resource, ResourceExt};
use kube_ctrl_informer::Field;
use kube_sched::framework::Profile;
use kube_sched::snapshot::{Devices, Storage};
use kube_sched::{Decision, NodeInfo, PodInfo, Snapshot, schedule};
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};

use crate::diagnosis::object::SpecAndStatus;
use crate::error::{Result, invalid};
use crate::target::ResourceRef;

/// The field selector for the pods that take up room on a node.
const BOUND_PODS: &str = "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed";
/// A fixed seed, so that the same cluster state gives the same answer.
const SEED: u64 = 1;

/// The result of the scheduling cycle.
#[derive(Serialize)]
pub(super) struct Verdict {
    message: String,
    notes: Vec<String>,
    nodes: Vec<NodeResult>,
}

struct NodeResult {
    node: String,
    /// The plugin that rejected the node, or `None` if the pod fits.
    plugin: Option<String>,
    reason: String,
}

/// The page takes a node's result as the cells of a table row.
impl Serialize for NodeResult {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let plugin = self.plugin.as_deref().unwrap_or_default();
        [self.node.as_str(), plugin, self.reason.as_str()].serialize(serializer)
    }
}

pub(super) async fn explain(client: &Client, target: ResourceRef) -> Result<Verdict> {
    let pod: Pod = ResourceRef::of::<Pod>().named(&target.namespace, &target.name).get(client).await?;

    // Volumes and devices take many more lists, so they are read only for a pod that needs them.
    let mut snapshot = load_snapshot(client).await?;
    if uses_volume_claims(pod.spec()) {
        load_storage(client, snapshot.storage_mut()).await?;
    }
    if pod.spec().resource_claims.is_some() {
        load_devices(client, snapshot.devices_mut()).await?;
    }

    let pod = PodInfo::parse(pod).map_err(invalid)?;
    Ok(verdict(&snapshot, &pod))
}

fn uses_volume_claims(spec: &PodSpec) -> bool {
    spec.volumes
        .items()
        .iter()
        .any(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some())
}

fn verdict(snapshot: &Snapshot, pod: &PodInfo) -> Verdict {
    let profile = Profile::default();
    if let Some(message) = reason_not_to_schedule(snapshot, pod, &profile) {
        return Verdict { message, notes: Vec::new(), nodes: Vec::new() };
    }

    let decision = schedule(snapshot, pod, &profile, &mut fastrand::Rng::with_seed(SEED));
    let message = match decision.node() {
        Some(node) => format!("fits on {node} now"),
        None => decision.message(),
    };

    let mut notes = Vec::new();
    if pod.scheduler_name() != profile.scheduler_name {
        notes.push(format!(
            "It is left to the scheduler {}, which may decide otherwise.",
            pod.scheduler_name()
        ));
    }
    if let Some(candidate) = &decision.preemption {
        notes.push(format!(
            "It would fit on {} after the preemption of {}.",
            snapshot.view(candidate.node).name(),
            candidate.victims.join(", ")
        ));
    }

    Verdict { message, notes, nodes: node_results(snapshot, &decision) }
}

/// Returns the message for a pod that is already bound, or that a `PreEnqueue` plugin keeps out of the queue.
fn reason_not_to_schedule(snapshot: &Snapshot, pod: &PodInfo, profile: &Profile) -> Option<String> {
    if let Some(node) = &pod.node_name {
        return Some(format!("is scheduled to {node}"));
    }

    let view = snapshot.gate_view();
    for gate in profile.plugins.iter().filter_map(|enabled| enabled.plugin.as_pre_enqueue()) {
        if let Err(status) = gate.pre_enqueue(pod, &view) {
            return Some(status.message());
        }
    }
    None
}

/// Returns a result for each evaluated node, the feasible ones first.
fn node_results(snapshot: &Snapshot, decision: &Decision) -> Vec<NodeResult> {
    let mut rows = Vec::new();
    for node in &decision.feasible {
        rows.push(NodeResult {
            node: snapshot.view(*node).name().to_owned(),
            plugin: None,
            reason: "fits".to_owned(),
        });
    }
    for refusal in &decision.refused {
        rows.push(NodeResult {
            node: snapshot.view(refusal.node).name().to_owned(),
            plugin: Some(refusal.plugin.to_owned()),
            reason: refusal.status.message(),
        });
    }
    rows
}

async fn load_snapshot(client: &Client) -> Result<Snapshot> {
    let mut snapshot = Snapshot::new();

    // A node or pod that the scheduler cannot parse is left out, so that it does not stop the rest.
    list_each(client, |node: Node| {
        if let Ok(node) = NodeInfo::parse(&node) {
            snapshot.upsert_node(Arc::new(node));
        }
    })
    .await?;

    let bound_pods = ResourceRef { fields: BOUND_PODS.into(), ..ResourceRef::of::<Pod>() };
    bound_pods
        .each(client, |pod: Pod| {
            if let Ok(pod) = PodInfo::parse(pod) {
                snapshot.upsert_pod(Arc::new(pod));
            }
        })
        .await?;

    list_each(client, |namespace: Namespace| {
        snapshot.upsert_namespace(&namespace.name_any(), namespace.labels().clone());
    })
    .await?;

    list_each(client, |budget: PodDisruptionBudget| {
        snapshot.upsert_budget(&budget.namespace().unwrap_or_default(), &budget.name_any(), &budget);
    })
    .await?;

    Ok(snapshot)
}

async fn load_storage(client: &Client, storage: &mut Storage) -> Result<()> {
    list_each(client, |claim| storage.upsert_claim(claim)).await?;
    list_each(client, |volume| storage.upsert_volume(volume)).await?;
    list_each(client, |class| storage.upsert_class(class)).await?;
    list_each(client, |node| storage.upsert_csi_node(node)).await?;
    list_each(client, |driver| storage.upsert_csi_driver(driver)).await?;
    list_each(client, |capacity| storage.upsert_capacity(capacity)).await
}

async fn load_devices(client: &Client, devices: &mut Devices) -> Result<()> {
    list_each(client, |claim| devices.upsert_claim(claim)).await?;
    list_each(client, |class| devices.upsert_class(class)).await?;
    list_each(client, |slice| devices.upsert_slice(&slice)).await
}

/// Calls `visit` for each object of its parameter's kind, in all namespaces.
async fn list_each<K: Resource<DynamicType = ()> + DeserializeOwned>(
    client: &Client,
    visit: impl FnMut(K),
) -> Result<()> {
    ResourceRef::of::<K>().each(client, visit).await
}
