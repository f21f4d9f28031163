//! A minimal fake PV controller and provisioner, covering only the steps that a scheduler waits for.

use kube_cluster::Failure;
use serde_json::{Value, json};

use super::harness::RawApiClient;

const VOLUMES: &str = "/api/v1/persistentvolumes";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// Binds PVCs to the PVs that the scheduler chose for them, and provisions PVs for PVCs with a selected node.
pub(super) async fn bind(api: &RawApiClient) -> Result<(), Failure> {
    let claims = api.list("/api/v1/persistentvolumeclaims").await?;
    let unbound: Vec<_> = claims.iter().filter(|claim| !claim["spec"]["volumeName"].is_string()).collect();
    if unbound.is_empty() {
        return Ok(());
    }
    let volumes = api.list(VOLUMES).await?;
    for claim in unbound {
        let volume = volumes.iter().find(|volume| is_reserved_for(volume, claim));
        match volume {
            Some(volume) => bind_claim(api, volume, claim).await?,
            None if claim["metadata"]["annotations"][SELECTED_NODE].is_string() => {
                provision(api, claim).await?
            }
            None => {}
        }
    }
    Ok(())
}

fn is_reserved_for(volume: &Value, claim: &Value) -> bool {
    let reference = &volume["spec"]["claimRef"];
    let metadata = &claim["metadata"];
    reference["name"] == metadata["name"] && reference["namespace"] == metadata["namespace"]
}

async fn bind_claim(api: &RawApiClient, volume: &Value, claim: &Value) -> Result<(), Failure> {
    let path = path(claim);
    let name = &volume["metadata"]["name"];
    let patch = json!({"metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}, "spec": {"volumeName": name}});
    let phase = json!({"status": {"phase": "Bound"}});
    api.merge_patch(&format!("{VOLUMES}/{}/status", name.as_str().unwrap_or_default()), &phase).await?;
    api.merge_patch(&path, &patch).await?;
    api.merge_patch(&format!("{path}/status"), &phase).await
}

async fn provision(api: &RawApiClient, claim: &Value) -> Result<(), Failure> {
    let metadata = &claim["metadata"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let namespace = text(&metadata["namespace"]);
    let name = text(&metadata["name"]);
    let handle = format!("made-{namespace}-{name}");
    let reference = json!({"kind": "PersistentVolumeClaim", "apiVersion": "v1", "namespace": namespace, "name": name,
        "uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"]});
    let volume = json!({"metadata": {"name": handle}, "spec": {"storageClassName": claim["spec"]["storageClassName"],
        "capacity": {"storage": "20Gi"}, "accessModes": claim["spec"]["accessModes"], "claimRef": reference,
        "csi": {"driver": "csi.example.com", "volumeHandle": handle}}});
    api.create(VOLUMES, &volume).await.map(drop)
}

fn path(claim: &Value) -> String {
    let text = |field: &str| claim["metadata"][field].as_str().unwrap_or_default();
    format!("/api/v1/namespaces/{}/persistentvolumeclaims/{}", text("namespace"), text("name"))
}
