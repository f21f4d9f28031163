//! The `VolumeBinding` PreBind: binds or provisions the planned volumes through the API server.

use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::Metadata;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::VolumeBinding;
use crate::Error;
use crate::framework::{Binding, PreBind};
use crate::request::{MAX_ATTEMPTS, UntypedApi, decode};
use crate::snapshot::{Claim, PodVolumeBindings, SELECTED_NODE, Storage, Volume};

/// The bounds of the interval for polling a PVC that is being bound. A local PV binds in milliseconds; upstream always
/// polls once per second.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);

#[async_trait]
impl PreBind for VolumeBinding {
    async fn pre_bind(&self, client: &Client, binding: &Binding<'_>) -> Result<(), Error> {
        let Some(plan) = binding.volumes else { return Ok(()) };
        let bound = bind_volumes(client, plan, binding.node, self.timeout).await;
        bound.map_err(|error| error.requeue_if_gone(Error::Volumes))
    }
}

async fn bind_volumes(
    client: &Client,
    plan: &PodVolumeBindings,
    node: &str,
    timeout: Duration,
) -> Result<(), Error> {
    for (claim, volume) in &plan.bindings {
        set_claim_ref(client, claim, volume).await?;
    }
    for claim in &plan.provisions {
        select_node(client, claim, node).await?;
    }

    // All requests go out before the first wait, so that the volumes are prepared in parallel.
    let deadline = Instant::now() + timeout;
    for (claim, _) in &plan.bindings {
        wait_until_bound(client, claim, None, deadline).await?;
    }
    for claim in &plan.provisions {
        wait_until_bound(client, claim, Some(node), deadline).await?;
    }
    Ok(())
}

/// Sets a PV's `claimRef`, after which the PV controller completes the binding.
async fn set_claim_ref(client: &Client, claim: &Claim, volume: &Volume) -> Result<(), Error> {
    let metadata = &claim.object.metadata;
    let seen = &*volume.object;
    let patch = json!({
        "metadata": {"annotations": {"pv.kubernetes.io/bound-by-controller": "yes"}},
        "spec": {
            "claimRef": {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "namespace": metadata.namespace,
                "name": metadata.name,
                "uid": metadata.uid,
                "resourceVersion": metadata.resource_version,
            },
        },
    });
    let api = UntypedApi::volumes(client);
    patch_while_needed(&api, &volume.name, seen, patch, |latest| judge_volume(claim, seen, latest)).await
}

fn judge_volume(claim: &Claim, seen: &PersistentVolume, latest: &PersistentVolume) -> PatchNeed {
    let owner = latest.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()?.uid.as_ref());
    if owner.is_some() && owner == claim.object.metadata.uid.as_ref() {
        PatchNeed::Applied
    } else if latest.spec == seen.spec && latest.metadata.labels == seen.metadata.labels {
        PatchNeed::Needed
    } else {
        PatchNeed::Outdated
    }
}

/// Sets the PVC's selected-node annotation, which triggers provisioning for that node.
async fn select_node(client: &Client, claim: &Claim, node: &str) -> Result<(), Error> {
    let patch = json!({"metadata": {"annotations": {SELECTED_NODE: node}}});
    let seen = &*claim.object;
    patch_while_needed(&pvc_api(client, claim), &claim.key, seen, patch, |latest| {
        judge_claim(node, seen, latest)
    })
    .await
}

fn judge_claim(node: &str, seen: &PersistentVolumeClaim, latest: &PersistentVolumeClaim) -> PatchNeed {
    let annotations = latest.metadata.annotations.as_ref();
    match annotations.and_then(|annotations| annotations.get(SELECTED_NODE)) {
        Some(selected) if selected == node => PatchNeed::Applied,
        None if latest.spec == seen.spec => PatchNeed::Needed,
        _ => PatchNeed::Outdated,
    }
}

/// How one version of an object relates to a planned patch.
enum PatchNeed {
    Applied,
    Needed,
    /// The object has changed in a way that invalidates the scheduling decision.
    Outdated,
}

/// Patches an object with a resourceVersion precondition, and retries while `judge` finds that the conflicting
/// writes do not matter. Controllers update the status and annotations of a new PVC or PV while its pod is scheduled.
async fn patch_while_needed<K: Metadata<Ty = ObjectMeta> + DeserializeOwned + Clone>(
    api: &UntypedApi<'_>,
    key: &str,
    seen: &K,
    mut patch: Value,
    judge: impl Fn(&K) -> PatchNeed,
) -> Result<(), Error> {
    let name = seen.metadata().name.as_deref().unwrap_or_default();
    let mut latest = seen.clone();
    let failed = |error| Error::from_api(key, error);
    for _ in 0..MAX_ATTEMPTS {
        let metadata = latest.metadata();
        if metadata.uid != seen.metadata().uid || metadata.deletion_timestamp.is_some() {
            break;
        }
        match judge(&latest) {
            PatchNeed::Applied => return Ok(()),
            PatchNeed::Outdated => break,
            PatchNeed::Needed => {}
        }

        patch["metadata"]["resourceVersion"] = json!(metadata.resource_version);
        match api.merge_patch(name, patch.clone()).await.map_err(failed) {
            Err(Error::Conflict(_)) => {}
            outcome => return outcome,
        }
        latest = api.get(name).await.and_then(|text| decode(&text)).map_err(failed)?;
    }
    Err(Error::Conflict(key.to_owned()))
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
        // A `Storage` of its own parses the PVC as the snapshot does.
        let object = api.get(claim.name()).await.and_then(|text| decode(&text));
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
        sleep((start.elapsed() / 2).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
    }
}

fn pvc_api<'a>(client: &'a Client, claim: &Claim) -> UntypedApi<'a> {
    let namespace = claim.key.split_once('/').map_or("", |(namespace, _)| namespace);
    UntypedApi::claims(client, namespace)
}
