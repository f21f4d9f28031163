//! The node's part of expanding a volume, after its resizer has grown the PV.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::claim::Bound;
use super::manager::{Notice, VolumeManager};
use super::publishing::Wanted;
use crate::events::Level;
use crate::pod::quantity;
use crate::seam::{AccessMode, ExpandVolume, PublishVolume};
use crate::{Error, Result};

/// The conditions of a PVC that an expansion has set.
const CONDITIONS: [&str; 4] =
    ["Resizing", "FileSystemResizePending", "NodeResizeError", "ControllerResizeError"];

impl VolumeManager {
    /// Expands the volume if that is due. A failure is an event: the pod runs with the size that there is.
    pub(super) async fn expand(&self, wanted: &Wanted<'_>, published: &PublishVolume) -> Option<Notice> {
        let bound = wanted.bound?;
        let bytes = u64::try_from(quantity::value(bound.spec.capacity.as_ref()?.get("storage")?)).ok()?;
        // The first node that has expanded a shared volume completes its PVC; the others still have to follow.
        let is_shared = published.options.access_mode == AccessMode::ReadWriteMany;
        let is_behind = self.drivers.size(&published.target_path, bytes) < bytes && is_shared;
        if !is_pending(bound) && !is_behind {
            return None;
        }
        let (label, node) = (wanted.label(), &self.config.node_name);
        Some(match self.grow(wanted, bound, published, bytes).await {
            Ok(()) => (
                Level::Normal,
                "FileSystemResizeSuccessful",
                format!("MountVolume.NodeExpandVolume succeeded for volume {label:?} {node}"),
            ),
            Err(error) => (
                Level::Warning,
                "FileSystemResizeFailed",
                format!("MountVolume.NodeExpandVolume failed for volume {label:?} : {error}"),
            ),
        })
    }

    async fn grow(
        &self,
        wanted: &Wanted<'_>,
        bound: &Bound,
        published: &PublishVolume,
        bytes: u64,
    ) -> Result<()> {
        let mut request = ExpandVolume::default();
        PublishVolume {
            volume: request.volume,
            target_path: request.path,
            staging_path: request.staging_path,
            fs_type: request.fs_type,
            options: request.options,
            ..
        } = published.clone();
        request.options.secrets = self.secrets(wanted.source.node_expand_secret_ref.as_ref()).await?;
        request.bytes = bytes;
        let grown = self.drivers.expand(&wanted.driver, &wanted.note, &request).await;
        if is_pending(bound) {
            let claims =
                Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), &published.pod.namespace);
            let patch = Patch::Merge(outcome(bound, &grown, &self.clock.now().to_string()));
            match claims.patch_status(&bound.claim.name_any(), &PatchParams::default(), &patch).await {
                // The next look has the newer PVC.
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                patched => drop(patched?),
            }
        }
        grown
    }
}

/// Whether the PVC waits for a node. Older resizers only set the condition.
fn is_pending(bound: &Bound) -> bool {
    let Some(status) = &bound.claim.status else { return false };
    let size = |of: &Option<std::collections::BTreeMap<String, _>>| {
        of.as_ref().and_then(|all| all.get("storage")).map(quantity::value)
    };
    // The PV may be older than the PVC.
    if size(&bound.spec.capacity) < size(&status.allocated_resources) {
        return false;
    }
    match status.allocated_resource_statuses.as_ref().and_then(|all| all.get("storage")) {
        Some(state) => state == "NodeResizePending" || state == "NodeResizeInProgress",
        None => status.conditions.iter().flatten().any(|one| one.type_ == "FileSystemResizePending"),
    }
}

/// Whether to give this size up: the driver calls it impossible, or has failed for good and the user now asks for less.
fn is_infeasible(bound: &Bound, error: &Error) -> bool {
    let requests = bound.claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    let [asked, tried] =
        [requests, bound.spec.capacity.as_ref()].map(|all| all?.get("storage").map(quantity::value));
    matches!(error, Error::Invalid(_))
        || (matches!(error, Error::Failed(_) | Error::Conflict(_)) && asked < tried)
}

/// The patch of the PVC after an attempt.
fn outcome(bound: &Bound, grown: &Result<()>, now: &str) -> Value {
    let conditions = bound.claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ended = if grown.is_ok() { &CONDITIONS[..] } else { &CONDITIONS[2..3] };
    let mut conditions: Vec<_> =
        conditions.filter(|one| !ended.contains(&one.type_.as_str())).map(|one| json!(one)).collect();
    let status = match grown {
        Ok(()) => {
            json!({"capacity": bound.spec.capacity, "allocatedResourceStatuses": null, "conditions": conditions})
        }
        Err(error) => {
            let message = format!("failed to expand pvc with {error}");
            conditions.push(json!({"type": "NodeResizeError", "status": "True", "message": message, "lastTransitionTime": now}));
            let state =
                if is_infeasible(bound, error) { "NodeResizeInfeasible" } else { "NodeResizeInProgress" };
            json!({"allocatedResourceStatuses": {"storage": state}, "conditions": conditions})
        }
    };
    json!({"metadata": {"resourceVersion": bound.claim.metadata.resource_version}, "status": status})
}
