//! Why a pod is pending: one scheduling cycle over the cluster as it is now.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Client, Resource, ResourceExt};
use kube_sched::framework::Profile;
use kube_sched::snapshot::{Budget, Devices, Storage};
use kube_sched::{Decision, NodeInfo, PodInfo, Snapshot, schedule};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::error::{Result, invalid};
use crate::target::Target;

pub(super) async fn explain(client: &Client, pod: Target) -> Result<Value> {
    let pod: Pod = Target::of::<Pod>().named(&pod.namespace, &pod.name).get(client).await?;
    let spec = pod.spec.clone().unwrap_or_default();
    let mut snapshot = nodes_and_pods(client).await?;
    if spec.volumes.iter().flatten().any(|it| it.persistent_volume_claim.is_some() || it.ephemeral.is_some())
    {
        storage(client, snapshot.storage_mut()).await?;
    }
    if spec.resource_claims.is_some() {
        devices(client, snapshot.devices_mut()).await?;
    }
    Ok(verdict(&snapshot, &PodInfo::parse(pod).map_err(invalid)?))
}

fn verdict(snapshot: &Snapshot, pod: &PodInfo) -> Value {
    let (profile, view) = (Profile::default(), snapshot.gate_view());
    let mut gates = profile.plugins.iter().filter_map(|enabled| enabled.plugin.as_pre_enqueue());
    let message = match &pod.node_name {
        Some(node) => Some(format!("is scheduled to {node}")),
        None => gates.find_map(|gate| gate.pre_enqueue(pod, &view).err()).map(|status| status.message()),
    };
    if let Some(message) = message {
        return json!({"message": message, "notes": [], "nodes": []});
    }
    let decision = schedule(snapshot, pod, &profile, &mut fastrand::Rng::with_seed(1));
    let other = (pod.scheduler_name() != profile.scheduler_name).then(|| {
        format!("It is left to the scheduler {}, which may decide otherwise.", pod.scheduler_name())
    });
    let preemption = decision.preemption.as_ref().map(|way| {
        format!(
            "It would fit on {} after the preemption of {}.",
            snapshot.view(way.node).name(),
            way.victims.join(", ")
        )
    });
    let message = decision.node().map_or_else(|| decision.message(), |node| format!("fits on {node} now"));
    json!({"message": message, "notes": Vec::from_iter(other.into_iter().chain(preemption)), "nodes": by_node(snapshot, &decision)})
}

/// The name of each node that was tried, the plugin that rejects it, and why.
fn by_node(snapshot: &Snapshot, decision: &Decision) -> Vec<Value> {
    let name = |node| snapshot.view(node).name();
    let refused = decision.refused.iter().map(|it| json!([name(it.node), it.plugin, it.status.message()]));
    decision.feasible.iter().map(|node| json!([name(*node), "", "fits"])).chain(refused).collect()
}

async fn each<K: Resource<DynamicType = ()> + DeserializeOwned>(
    client: &Client,
    take: impl FnMut(K),
) -> Result<()> {
    Target::of::<K>().each(client, take).await
}

async fn nodes_and_pods(client: &Client) -> Result<Snapshot> {
    let mut all = Snapshot::new();
    each(client, |it: Node| {
        NodeInfo::parse(&it).into_iter().for_each(|it| _ = all.upsert_node(Arc::new(it)))
    })
    .await?;
    let bound = Target {
        fields: "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed".into(),
        ..Target::of::<Pod>()
    };
    bound
        .each(client, |it| PodInfo::parse(it).into_iter().for_each(|it| all.upsert_pod(Arc::new(it))))
        .await?;
    each(client, |it: Namespace| all.upsert_namespace(&it.name_any(), it.labels().clone())).await?;
    each(client, |it: PodDisruptionBudget| {
        all.upsert_budget(&it.namespace().unwrap_or_default(), &it.name_any(), Budget::parse(&it));
    })
    .await?;
    Ok(all)
}

async fn storage(client: &Client, storage: &mut Storage) -> Result<()> {
    each(client, |it| storage.upsert_claim(it)).await?;
    each(client, |it| storage.upsert_volume(it)).await?;
    each(client, |it| storage.upsert_class(it)).await?;
    each(client, |it| storage.upsert_csi_node(it)).await?;
    each(client, |it| storage.upsert_csi_driver(it)).await?;
    each(client, |it| storage.upsert_capacity(it)).await
}

async fn devices(client: &Client, devices: &mut Devices) -> Result<()> {
    each(client, |it| devices.upsert_claim(it)).await?;
    each(client, |it| devices.upsert_class(it)).await?;
    each(client, |it| devices.upsert_slice(&it)).await
}
