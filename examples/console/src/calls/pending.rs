//! Explains why a pod is pending by running one scheduling cycle against the current cluster state.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Client, Resource, ResourceExt};
use kube_sched::framework::Profile;
use kube_sched::snapshot::{Devices, Storage};
use kube_sched::{Decision, NodeInfo, PodInfo, Snapshot, schedule};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::error::{Result, invalid};
use crate::target::ResourceRef;

pub(super) async fn explain(client: &Client, pod: ResourceRef) -> Result<Value> {
    let pod: Pod = ResourceRef::of::<Pod>().named(&pod.namespace, &pod.name).get(client).await?;
    let spec = pod.spec.clone().unwrap_or_default();
    let mut snapshot = load_snapshot(client).await?;
    if spec.volumes.iter().flatten().any(|it| it.persistent_volume_claim.is_some() || it.ephemeral.is_some())
    {
        load_storage(client, snapshot.storage_mut()).await?;
    }
    if spec.resource_claims.is_some() {
        load_devices(client, snapshot.devices_mut()).await?;
    }
    Ok(verdict(&snapshot, &PodInfo::parse(pod).map_err(invalid)?))
}

fn verdict(snapshot: &Snapshot, pod: &PodInfo) -> Value {
    let profile = Profile::default();
    let view = snapshot.gate_view();
    let mut gates = profile.plugins.iter().filter_map(|enabled| enabled.plugin.as_pre_enqueue());
    let message = match &pod.node_name {
        Some(node) => Some(format!("is scheduled to {node}")),
        None => gates.find_map(|gate| gate.pre_enqueue(pod, &view).err()).map(|status| status.message()),
    };
    if let Some(message) = message {
        return json!({"message": message, "notes": [], "nodes": []});
    }
    let decision = schedule(snapshot, pod, &profile, &mut fastrand::Rng::with_seed(1));
    let other_scheduler = (pod.scheduler_name() != profile.scheduler_name).then(|| {
        format!("It is left to the scheduler {}, which may decide otherwise.", pod.scheduler_name())
    });
    let preemption = decision.preemption.as_ref().map(|candidate| {
        format!(
            "It would fit on {} after the preemption of {}.",
            snapshot.view(candidate.node).name(),
            candidate.victims.join(", ")
        )
    });
    let message = decision.node().map_or_else(|| decision.message(), |node| format!("fits on {node} now"));
    json!({"message": message, "notes": Vec::from_iter(other_scheduler.into_iter().chain(preemption)), "nodes": node_results(snapshot, &decision)})
}

/// Returns a row for each evaluated node: its name, the plugin that rejected it, and the reason.
fn node_results(snapshot: &Snapshot, decision: &Decision) -> Vec<Value> {
    let name = |node| snapshot.view(node).name();
    let refused = decision.refused.iter().map(|it| json!([name(it.node), it.plugin, it.status.message()]));
    decision.feasible.iter().map(|node| json!([name(*node), "", "fits"])).chain(refused).collect()
}

async fn list_each<K: Resource<DynamicType = ()> + DeserializeOwned>(
    client: &Client,
    visit: impl FnMut(K),
) -> Result<()> {
    ResourceRef::of::<K>().each(client, visit).await
}

async fn load_snapshot(client: &Client) -> Result<Snapshot> {
    let mut all = Snapshot::new();
    list_each(client, |it: Node| {
        NodeInfo::parse(&it).into_iter().for_each(|it| _ = all.upsert_node(Arc::new(it)))
    })
    .await?;
    let bound = ResourceRef {
        fields: "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed".into(),
        ..ResourceRef::of::<Pod>()
    };
    bound
        .each(client, |it| PodInfo::parse(it).into_iter().for_each(|it| all.upsert_pod(Arc::new(it))))
        .await?;
    list_each(client, |it: Namespace| all.upsert_namespace(&it.name_any(), it.labels().clone())).await?;
    list_each(client, |it: PodDisruptionBudget| {
        all.upsert_budget(&it.namespace().unwrap_or_default(), &it.name_any(), &it);
    })
    .await?;
    Ok(all)
}

async fn load_storage(client: &Client, storage: &mut Storage) -> Result<()> {
    list_each(client, |it| storage.upsert_claim(it)).await?;
    list_each(client, |it| storage.upsert_volume(it)).await?;
    list_each(client, |it| storage.upsert_class(it)).await?;
    list_each(client, |it| storage.upsert_csi_node(it)).await?;
    list_each(client, |it| storage.upsert_csi_driver(it)).await?;
    list_each(client, |it| storage.upsert_capacity(it)).await
}

async fn load_devices(client: &Client, devices: &mut Devices) -> Result<()> {
    list_each(client, |it| devices.upsert_claim(it)).await?;
    list_each(client, |it| devices.upsert_class(it)).await?;
    list_each(client, |it| devices.upsert_slice(&it)).await
}
