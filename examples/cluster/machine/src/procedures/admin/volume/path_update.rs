//! Updates PersistentVolumes after their node's data directory has been moved or copied.
//!
//! Pods do not wait for this, since the kubelet resolves the path itself. But users, backups and an earlier release
//! read it from the PersistentVolume.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kube::Client;
use kube::api::{Patch, PatchParams};
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use kube_ctrl_informer::leader::{self, ElectionConfig};
use kube_ctrl_informer::{Source, WatchedMap, seed_for};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::VolumeInfo;
use super::driver::{apply, check_admission, observe_volumes, resolve_on_node, with_timeout};
use super::plan::{ClusterFacts, plan_path_update};
use crate::components::storage;
use crate::host::local_node::LocalNode;
use crate::state::volume_dirs;

/// The label of a worker whose volumes have not been checked since its start. It may not list them itself.
const PENDING_LABEL: &str = "cluster.local/check-volumes";
const LEASE: &str = "cluster-volume-paths";
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Updates the volumes of a control plane node, and from then on those of each worker that asks for it.
pub(crate) async fn start(node: &LocalNode, assembly: &ComponentAssembler) {
    let workers = serve_workers(assembly.admin_without_retries(), node.name.clone());
    assembly.supervisor().spawn_until_shutdown("the workers' volume paths", workers);

    if node.has_pod_files {
        let node = node.clone();
        assembly.reconcile_once("the volumes' paths", move |admin| update_own(admin, node.clone())).await;
    }
}

/// Asks the control plane to update a worker's volumes.
pub(crate) async fn request(node: &LocalNode, assembly: &ComponentAssembler) {
    if volume_dirs::volumes_on_disk(&node.data_dir).is_empty() {
        return;
    }

    let name = node.name.clone();
    let label = move |client| set_label(client, name.clone(), Some("true"));
    assembly.reconcile_once("the request to check the volumes", label).await;
}

async fn update_own(client: Client, node: LocalNode) -> Result<(), Failure> {
    let cluster = with_timeout(observe_volumes(&client)).await?;
    let local = storage::local(&node);

    for VolumeInfo { name, location, .. } in volumes_of(&cluster, &node.name) {
        // A refused volume is reported by the machine's health.
        if let Ok(used) = local.resolve(&name, Path::new(&location)).await {
            update(&client, &cluster, &name, &used.to_string_lossy()).await?;
        }
    }
    Ok(())
}

/// Watches for Nodes with [`PENDING_LABEL`], and updates their volumes.
async fn serve_workers(client: Client, own_name: String) {
    let source = Source::all::<Node>(client.clone(), seed_for(&own_name)).labels(PENDING_LABEL);
    let mut pending = WatchedMap::<Node, ()>::of(source, |_| Some(()));
    let mut retry = None;

    loop {
        let nodes: Vec<_> = pending.changed(retry).await.keys().cloned().collect();
        if nodes.is_empty() {
            retry = None;
            continue;
        }

        // A worker whose update fails keeps its label, which causes no further event.
        retry = Some(RETRY_INTERVAL);
        if let Err(error) = update_as_leader(&client, &own_name, nodes).await {
            tracing::debug!(%error, "failed to check the workers' volumes, retrying");
        }
    }
}

/// Updates the workers' volumes while this node holds the Lease. Control plane nodes take turns, since one could
/// mistake another's half-done replacement for a finished one.
async fn update_as_leader(client: &Client, own_name: &str, nodes: Vec<String>) -> Result<(), Failure> {
    let mut result = None;
    let outcome = &mut result;
    let lead = move |lost: CancellationToken| async move {
        *outcome = lost.run_until_cancelled(update_workers(client, nodes)).await;
    };

    leader::run(client.clone(), ElectionConfig::new(LEASE, own_name), CancellationToken::new(), lead).await?;
    result.unwrap_or(Ok(()))
}

async fn update_workers(client: &Client, nodes: Vec<String>) -> Result<(), Failure> {
    let cluster = with_timeout(observe_volumes(client)).await?;

    for node in nodes {
        if let Err(error) = update_worker(client, &cluster, &node).await {
            tracing::debug!(%error, node, "failed to check a worker's volumes, retrying");
        }
    }
    Ok(())
}

async fn update_worker(client: &Client, cluster: &ClusterFacts, node: &str) -> Result<(), Failure> {
    for VolumeInfo { name, location, .. } in volumes_of(cluster, node) {
        if let Some(used) = with_timeout(resolve_on_node(client, node, &name, &location)).await? {
            update(client, cluster, &name, &used).await?;
        }
    }
    with_timeout(set_label(client.clone(), node.to_owned(), None)).await
}

async fn update(client: &Client, cluster: &ClusterFacts, name: &str, path: &str) -> Result<(), Failure> {
    let steps = plan_path_update(cluster, name, path);
    if steps.is_empty() {
        return Ok(());
    }

    with_timeout(check_unchanged(client, cluster, name)).await?;
    for step in &steps {
        with_timeout(check_admission(client, step)).await?;
    }
    for step in &steps {
        with_timeout(apply(client, step)).await?;
    }

    tracing::info!(volume = name, path, "updated the path of a PersistentVolume");
    Ok(())
}

/// Fails if a volume has changed since it was listed, because its replacement would undo that.
async fn check_unchanged(client: &Client, cluster: &ClusterFacts, name: &str) -> Result<(), Failure> {
    let current = objects::all::<PersistentVolume>(client).get_opt(name).await?;
    let current = current.and_then(|volume| volume.metadata.resource_version);
    let listed = cluster.volumes.get(name).and_then(|volume| volume["metadata"]["resourceVersion"].as_str());

    if current.as_deref() != listed {
        return Err(format!("the PersistentVolume {name} has changed meanwhile").into());
    }
    Ok(())
}

/// Returns a node's built-in volumes, with those that an interrupted update has deleted.
fn volumes_of(cluster: &ClusterFacts, node: &str) -> Vec<VolumeInfo> {
    let names: BTreeSet<_> = cluster.volumes.keys().chain(cluster.saved.keys()).collect();

    let mut volumes = Vec::new();
    for name in names {
        // The volumes of other provisioners are refused.
        let Ok(volume) = cluster.volume(name) else { continue };
        let volume = VolumeInfo::new(name, volume);

        let has_provisioned_path = Path::new(&volume.location).ends_with(name);
        if volume.node.as_deref() == Some(node) && has_provisioned_path {
            volumes.push(volume);
        }
    }
    volumes
}

/// Sets [`PENDING_LABEL`] on a Node, or removes it for `None`.
async fn set_label(client: Client, node: String, value: Option<&'static str>) -> Result<(), Failure> {
    let patch = Patch::Merge(json!({"metadata": {"labels": {PENDING_LABEL: value}}}));
    objects::all::<Node>(&client).patch(&node, &PatchParams::default(), &patch).await?;
    Ok(())
}
