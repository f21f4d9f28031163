//! Reserves the DNS names and IPs under which clients reach an API server or a Service. A kubelet serving CSR
//! for a reserved name needs manual approval, because the kubelet could impersonate that server.
//!
//! `--tls-san` is set per machine and only one machine runs the CSR approver, so every machine publishes its
//! names in a ConfigMap.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::Client;
use kube::api::{Patch, PatchParams};
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use kube_ctrl::certificates::ServingApprover;
use kube_ctrl::runner::Informers;
use serde_json::{Map, Value, json};

/// The name of the ConfigMap in `kube-system`, which has one key per control plane node.
pub(crate) const CONFIG_MAP: &str = "api-server-names";

/// Returns the constructor of a CSR approver that reserves `names` and all names in the ConfigMap.
pub(super) fn approver(names: Vec<String>) -> impl FnOnce(&Arc<Informers>) -> ServingApprover + Send + use<> {
    move |informers| {
        ServingApprover::new(informers).reserving(names).reserving_from("kube-system", CONFIG_MAP)
    }
}

/// Keeps this machine's reserved names in the ConfigMap, in the background.
pub(crate) async fn publish(node_name: &str, names: &[String], assembly: &ComponentAssembler) {
    let node = node_name.to_owned();
    let names = names.join("\n");
    assembly
        .reconcile("the API server's reserved names", move |admin| {
            sync_config_map(admin, node.clone(), names.clone())
        })
        .await;
}

/// Writes this node's ConfigMap key, and removes the keys of nodes that no longer exist.
async fn sync_config_map(admin: Client, local_node: String, names: String) -> Result<(), Failure> {
    let maps = objects::namespaced::<ConfigMap>(&admin, "kube-system");
    let stored = maps.get_opt(CONFIG_MAP).await?.map(|map| map.data["data"].clone()).unwrap_or_default();

    // Only the changed keys are written, because the other machines write theirs at the same time.
    let mut changes = Map::new();
    if stored[&local_node] != names {
        changes.insert(local_node.clone(), names.into());
    }
    if let Some(stored) = stored.as_object() {
        let nodes = objects::all::<Node>(&admin);
        for node in stored.keys() {
            if *node != local_node && nodes.get_metadata_opt(node).await?.is_none() {
                changes.insert(node.clone(), Value::Null);
            }
        }
    }
    if changes.is_empty() {
        return Ok(());
    }

    let object = json!({"metadata": {"name": CONFIG_MAP}, "data": changes});
    if stored.is_null() {
        objects::put(&maps, object).await?;
    } else {
        maps.patch(CONFIG_MAP, &PatchParams::default(), &Patch::Merge(object)).await?;
    }
    Ok(())
}
