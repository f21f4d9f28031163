//! Node-side volume expansion, after the PV has grown: `NodeExpandVolume`, and `local` volumes.

use std::{collections::BTreeMap, path::Path};

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::{Patch, PatchParams};
use kube::{Api, Resource, ResourceExt};
use serde_json::{Value, json};

use super::claim::BoundClaim;
use super::filesystem;
use super::manager::{VolumeEvent, VolumeManager, VolumeSetupResult, VolumeWriteAccess};
use super::publishing::{CsiPodVolume, RESYNC_INTERVAL};
use crate::{
    Error, Result,
    pod::quantity,
    seam::{AccessMode, ExpandVolume, PublishVolume},
};

/// The PVC conditions that a volume expansion sets.
const RESIZE_CONDITIONS: [&str; 4] =
    ["Resizing", "FileSystemResizePending", "NodeResizeError", "ControllerResizeError"];

impl VolumeSetupResult {
    pub(super) fn warn_of_read_only_expansion(&mut self, bound: &BoundClaim) {
        let is_expandable = bound.spec.csi.is_some() || bound.spec.local.is_some();
        if is_expandable && self.volume.writer == VolumeWriteAccess::ReadOnly && has_grown(bound) {
            let message = format!("volume {:?} cannot be expanded through a read-only mount", bound.name);
            self.add_pod_and_claim_event(bound, VolumeEvent::warning("FileSystemResizeFailed", message));
        }
    }

    fn add_pod_and_claim_event(&mut self, bound: &BoundClaim, event: VolumeEvent) {
        self.claim_events.push((bound.claim.object_ref(&()), event.clone()));
        self.events.push(event);
    }
}

impl VolumeManager {
    /// Expands the volume if needed. A failure only produces an event, and the pod runs with the current size.
    pub(super) async fn expand(
        &self,
        csi_volume: &CsiPodVolume<'_>,
        published: &PublishVolume,
        setup: &mut VolumeSetupResult,
    ) {
        let Some(bound) = csi_volume.bound else { return };
        let Some(capacity) = storage_bytes(bound.spec.capacity.as_ref()) else { return };
        let Ok(bytes) = u64::try_from(capacity) else { return };

        // The first node to expand a shared volume marks the PVC as resized, but the other nodes must still
        // expand it.
        let is_shared = published.options.access_mode == AccessMode::ReadWriteMany
            && !bound.claim.annotations().contains_key("volume.kubernetes.io/node-expansion-not-required");
        let is_behind = self.drivers.size(&published.target_path, bytes) < bytes && is_shared;
        if !is_node_resize_pending(bound) && !is_behind {
            return;
        }
        let result = self.node_expand(csi_volume, bound, published, bytes).await;
        self.add_expansion_event(setup, bound, result);
    }

    /// Expands a `local` volume once its PV is larger than its PVC's status says. There is no
    /// resizer: the administrator grows the device and raises the PV's capacity.
    pub(super) async fn expand_local(
        &self,
        bound: &BoundClaim,
        device: Option<&Path>,
        mut setup: VolumeSetupResult,
    ) -> VolumeSetupResult {
        // A provisioned directory is its provisioner's to expand, so its PV is not polled.
        let is_provisioned =
            device.is_none() && bound.claim.uid().is_some_and(|uid| bound.name.ends_with(&uid));
        if is_provisioned || setup.volume.writer == VolumeWriteAccess::ReadOnly {
            return setup;
        }
        if has_grown(bound) {
            let grow = self.grow_filesystem(bound, device, &setup.volume.path);
            let result = self.expand_with_status(bound, grow).await;
            self.add_expansion_event(&mut setup, bound, result);
        }
        VolumeSetupResult { resync_at: Some(self.clock.now() + RESYNC_INTERVAL), ..setup }
    }

    /// Grows the filesystem of a `local` volume. A directory and a raw block volume have none of their own.
    async fn grow_filesystem(&self, bound: &BoundClaim, device: Option<&Path>, mounted: &Path) -> Result<()> {
        let Some(device) = device else { return Ok(()) };
        if bound.is_block() {
            return Ok(());
        }

        let _guard = self.device_locks.lock(&device.to_owned()).await;
        filesystem::grow(device, mounted).await
    }

    fn add_expansion_event(&self, setup: &mut VolumeSetupResult, bound: &BoundClaim, result: Result<()>) {
        let volume = &bound.name;
        let node = &self.config.node_name;
        match result {
            Ok(()) => {
                let message = format!("MountVolume.NodeExpandVolume succeeded for volume {volume:?} {node}");
                setup.add_pod_and_claim_event(
                    bound,
                    VolumeEvent::normal("FileSystemResizeSuccessful", message),
                );
            }
            Err(error) => {
                let message = format!("MountVolume.NodeExpandVolume failed for volume {volume:?} : {error}");
                setup.events.push(VolumeEvent::warning("VolumeResizeFailed", message));
            }
        }
    }

    async fn node_expand(
        &self,
        csi_volume: &CsiPodVolume<'_>,
        bound: &BoundClaim,
        published: &PublishVolume,
        bytes: u64,
    ) -> Result<()> {
        let mut request = ExpandVolume::default();
        request.volume = published.volume.clone();
        request.path = published.target_path.clone();
        request.staging_path = published.staging_path.clone();
        request.fs_type = published.fs_type.clone();
        request.mount_flags = published.mount_flags.clone();
        request.options = published.options.clone();
        request.options.secrets = self.secrets(csi_volume.source.node_expand_secret_ref.as_ref()).await?;
        request.bytes = bytes;

        // A skipped call must leave the PVC's status as it is.
        self.drivers.expand_backoff.check(&csi_volume.driver, &request.path, &request)?;

        let expand = self.drivers.expand(&csi_volume.driver, &csi_volume.vol_data, &request);
        if is_node_resize_pending(bound) {
            self.expand_with_status(bound, expand).await
        } else {
            expand.await
        }
    }

    /// Runs an expansion, and records its start and result in the PVC's status.
    async fn expand_with_status(
        &self,
        bound: &BoundClaim,
        expand: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let mut bound = Box::new(bound.clone());
        let started = json!({
            "metadata": {"resourceVersion": bound.claim.metadata.resource_version},
            "status": {"allocatedResourceStatuses": {"storage": "NodeResizeInProgress"}},
        });
        self.patch_claim_status(&mut bound.claim, started).await?;

        let result = expand.await;
        let finished = claim_status_patch(&bound, &result, &self.clock.now().to_string());
        result.and(self.patch_claim_status(&mut bound.claim, finished).await)
    }

    async fn patch_claim_status(&self, claim: &mut PersistentVolumeClaim, patch: Value) -> Result<()> {
        let namespace = claim.namespace().unwrap_or_default();
        let claims = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), &namespace);
        match claims.patch_status(&claim.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await {
            // On a conflict, the next sync retries with the newer PVC.
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            patched => *claim = patched?,
        }
        Ok(())
    }
}

fn storage_bytes(resources: Option<&BTreeMap<String, Quantity>>) -> Option<i64> {
    resources?.get("storage").map(quantity::value)
}

/// Returns whether the PV is larger than the PVC's status says, and expanding it has not proved infeasible.
fn has_grown(bound: &BoundClaim) -> bool {
    let Some(status) = &bound.claim.status else { return false };
    let Some(reported) = storage_bytes(status.capacity.as_ref()) else { return false };
    let Some(actual) = storage_bytes(bound.spec.capacity.as_ref()) else { return false };

    let state = status.allocated_resource_statuses.as_ref().and_then(|all| all.get("storage"));
    reported < actual && state.is_none_or(|state| state != "NodeResizeInfeasible")
}

/// Returns whether the PVC is waiting for node expansion. Older resizers set only the condition.
fn is_node_resize_pending(bound: &BoundClaim) -> bool {
    let Some(status) = &bound.claim.status else { return false };

    // A PV smaller than the PVC's allocated size may be a stale read, so do not expand yet.
    if storage_bytes(bound.spec.capacity.as_ref()) < storage_bytes(status.allocated_resources.as_ref()) {
        return false;
    }
    match status.allocated_resource_statuses.as_ref().and_then(|all| all.get("storage")) {
        Some(state) => state == "NodeResizePending" || state == "NodeResizeInProgress",
        // The PV was enlarged by hand.
        None if status.allocated_resources.is_none() && has_grown(bound) => true,
        None => {
            status.conditions.iter().flatten().any(|condition| condition.type_ == "FileSystemResizePending")
        }
    }
}

/// Returns whether the resize is infeasible: the driver rejects the size, or it failed with a final error and
/// the user has since requested less.
fn is_infeasible(bound: &BoundClaim, error: &Error) -> bool {
    let requests = bound.claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    let requested = storage_bytes(requests);
    let attempted = storage_bytes(bound.spec.capacity.as_ref());

    // The capacity of a `local` PV is the administrator's choice, and usually exceeds the request.
    let has_requested_less = bound.spec.local.is_none() && requested < attempted;
    match error {
        Error::Invalid(_) => true,
        Error::Failed(_) | Error::Conflict(_) => has_requested_less,
        _ => false,
    }
}

/// Builds the PVC status patch for the result of an expansion attempt.
fn claim_status_patch(bound: &BoundClaim, result: &Result<()>, now: &str) -> Value {
    // A merge patch replaces the whole list, so it must repeat the conditions that stay.
    let conditions = bound.claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let cleared: &[&str] = if result.is_ok() { &RESIZE_CONDITIONS } else { &["NodeResizeError"] };
    let mut conditions: Vec<_> = conditions
        .filter(|condition| !cleared.contains(&condition.type_.as_str()))
        .map(|condition| json!(condition))
        .collect();

    let status = match result {
        Ok(()) => json!({
            "capacity": bound.spec.capacity,
            "allocatedResourceStatuses": null,
            "conditions": conditions,
        }),
        Err(error) => {
            conditions.push(json!({
                "type": "NodeResizeError",
                "status": "True",
                "message": format!("failed to expand pvc with {error}"),
                "lastTransitionTime": now,
            }));
            let state =
                if is_infeasible(bound, error) { "NodeResizeInfeasible" } else { "NodeResizeInProgress" };
            json!({"allocatedResourceStatuses": {"storage": state}, "conditions": conditions})
        }
    };
    json!({"metadata": {"resourceVersion": bound.claim.metadata.resource_version}, "status": status})
}
