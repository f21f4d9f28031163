//! The `VolumeBinding` PreBind: binds or provisions the planned volumes through the API server.

use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Client;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::VolumeBinding;
use crate::Error;
use crate::framework::{Binding, PreBind};
use crate::request::UntypedApi;
use crate::snapshot::{Claim, SELECTED_NODE, Storage, Volume};

/// The minimum and maximum interval for polling a PVC that is being bound. A local PV binds in milliseconds;
/// upstream always polls once per second.
const POLL_INTERVAL_RANGE: [Duration; 2] = [Duration::from_millis(10), Duration::from_secs(1)];

#[async_trait]
impl PreBind for VolumeBinding {
    async fn pre_bind(&self, client: &Client, binding: &Binding<'_>) -> Result<(), Error> {
        let Some(plan) = binding.volumes else { return Ok(()) };
        for (claim, volume) in &plan.bindings {
            set_claim_ref(client, claim, volume).await?;
        }
        for claim in &plan.provisions {
            select_node(client, claim, binding.node).await?;
        }
        let deadline = Instant::now() + self.timeout;
        for (claim, _) in &plan.bindings {
            wait_until_bound(client, claim, None, deadline).await?;
        }
        for claim in &plan.provisions {
            wait_until_bound(client, claim, Some(binding.node), deadline).await?;
        }
        Ok(())
    }
}

/// Sets a PV's `claimRef`, after which the PV controller completes the binding. Fails if the PV's
/// resourceVersion has changed.
async fn set_claim_ref(client: &Client, claim: &Claim, volume: &Volume) -> Result<(), Error> {
    let metadata = &claim.object.metadata;
    let ours = |other: Option<&str>| other.is_some() && other == metadata.uid.as_deref();
    if ours(volume.claim().and_then(|reference| reference.uid.as_deref())) {
        return Ok(());
    }
    let patch = json!({
        "metadata": {
            "resourceVersion": volume.object.metadata.resource_version,
            "annotations": {"pv.kubernetes.io/bound-by-controller": "yes"},
        },
        "spec": {"claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": metadata.namespace, "name": metadata.name,
            "uid": metadata.uid, "resourceVersion": metadata.resource_version}},
    });
    let response = UntypedApi::volumes(client).merge_patch(&volume.name, patch).await;
    response.map_err(|error| Error::from_api(&volume.name, error))
}

/// Sets the PVC's selected-node annotation, which triggers provisioning for that node.
async fn select_node(client: &Client, claim: &Claim, node: &str) -> Result<(), Error> {
    let patch = json!({
        "metadata": {"resourceVersion": claim.object.metadata.resource_version, "annotations": {SELECTED_NODE: node}},
    });
    let response = pvc_api(client, claim).merge_patch(claim.name(), patch).await;
    response.map_err(|error| Error::from_api(&claim.key, error))
}

/// Waits until the PVC is bound. A provisioner signals failure by removing the selected-node annotation.
async fn wait_until_bound(
    client: &Client,
    claim: &Claim,
    selected: Option<&str>,
    deadline: Instant,
) -> Result<(), Error> {
    let api = pvc_api(client, claim);
    let start = Instant::now();
    loop {
        let object = api.get(claim.name()).await.and_then(|text| decode_claim(&text));
        let mut storage = Storage::default();
        storage.upsert_claim(object.map_err(|error| Error::from_api(&claim.key, error))?);
        let Some(latest) = storage.claim(&claim.key) else { return Err(Error::Gone(claim.key.to_string())) };
        if latest.is_bound() {
            return Ok(());
        }
        if selected.is_some() && latest.selected_node.as_deref() != selected {
            return Err(Error::Volumes(format!("provisioning failed for PVC {:?}", claim.name())));
        }
        if Instant::now() >= deadline {
            return Err(Error::Volumes("context deadline exceeded".to_owned()));
        }
        sleep((start.elapsed() / 2).clamp(POLL_INTERVAL_RANGE[0], POLL_INTERVAL_RANGE[1])).await;
    }
}

fn decode_claim(text: &str) -> kube::Result<PersistentVolumeClaim> {
    serde_json::from_str(text).map_err(kube::Error::SerdeError)
}

fn pvc_api<'a>(client: &'a Client, claim: &Claim) -> UntypedApi<'a> {
    let namespace = claim.key.split_once('/').map_or("", |(namespace, _)| namespace);
    UntypedApi::claims(client, namespace)
}
