//! What is written about a folder.

use super::{PROVISIONER, View};
use crate::runner::{Action, Delete, Kind, Note, Patch, Plan, Severity, Target, reference};
use crate::storage::{PROVISIONED_BY, SELECTED_NODE, annotation, claim_of, claimed_class, size, wanted_size};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::json;
use std::time::Duration;

/// On a volume: the node that has its folder.
pub(super) const NODE: &str = "kube-node/local-path-node";
/// The label of nodes that volumes name them by.
pub(super) const HOST: &str = "kubernetes.io/hostname";
/// Keeps a volume's object until its folder is gone; the name that provisioners share.
const FINALIZER: &str = "external-provisioner.volume.kubernetes.io/finalizer";

/// The same for every attempt.
pub(super) fn volume_name(claim: &PersistentVolumeClaim) -> String {
    format!("pvc-{}", claim.metadata.uid.as_deref().unwrap_or_default())
}

/// Why no folder is what a claim asks for.
pub(super) fn refusal(claim: &PersistentVolumeClaim) -> Option<&'static str> {
    let spec = claim.spec.as_ref()?;
    if spec.volume_mode.as_deref() == Some("Block") {
        return Some("local-path does not support block volumes");
    }
    let is_filled = spec.data_source.is_some() || spec.data_source_ref.is_some();
    is_filled.then_some("local-path does not support data sources")
}

fn phase(volume: &PersistentVolume) -> Option<&str> {
    volume.status.as_ref()?.phase.as_deref()
}

/// Whether the volume is to go: its claim is gone, and its class or its user wanted it to go with it. Who takes the claim's uid out of the volume
/// wants it for another one.
pub(super) fn is_released(volume: &PersistentVolume) -> bool {
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    let owner = claim_of(volume).and_then(|claim| claim.uid.as_deref());
    matches!(phase(volume), Some("Released" | "Failed"))
        && policy == Some("Delete")
        && owner.is_some_and(|uid| !uid.is_empty())
}

/// Whether only the volume's object is to go: somebody has deleted it, and its folder is not to go with it.
pub(super) fn is_parted(volume: &PersistentVolume) -> bool {
    let is_held = volume.metadata.finalizers.iter().flatten().any(|name| name == FINALIZER);
    let is_leaving = volume.metadata.deletion_timestamp.is_some();
    is_held && is_leaving && phase(volume) != Some("Bound") && !is_released(volume)
}

pub(super) fn has_grown(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    let wanted = wanted_size(claim);
    let noted = size(volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()));
    let told = size(claim.status.as_ref().and_then(|status| status.capacity.as_ref()));
    let bound = claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Bound"));
    bound && [noted, told].into_iter().any(|size| size.is_some_and(|size| size < wanted))
}

fn note<K: Kind>(about: &K, severity: Severity, reason: &'static str, message: String) -> Action {
    Note { about: reference(about), severity, reason, message }.into()
}

/// When a folder that could not be removed is tried again.
const RETRY: Duration = Duration::from_secs(30);

pub(super) fn plan(view: &View) -> Plan {
    let plan = Plan::of(steps(view));
    if matches!(view, View::Released(_, Err(_))) { plan.again_after(RETRY) } else { plan }
}

fn steps(view: &View) -> Vec<Action> {
    match view {
        View::Wanted { claim, class, host, folder: Ok(path) } => {
            let made = format!("Successfully provisioned volume {}", volume_name(claim));
            vec![
                Action::Ensure(volume(claim, class, host, path).into()),
                note(claim.as_ref(), Severity::Normal, "ProvisioningSucceeded", made),
            ]
        }
        View::Wanted { claim, class, folder: Err(why), .. } => {
            let class = class.metadata.name.as_deref().unwrap_or_default();
            let message = format!("failed to provision volume with StorageClass {class:?}: {why}");
            // The scheduler may find another node.
            let body = json!({"metadata": {"uid": claim.metadata.uid, "annotations": {SELECTED_NODE: null}}});
            let reschedule = Patch { target: Target::of(claim.as_ref()), subresource: None, body };
            vec![note(claim.as_ref(), Severity::Warning, "ProvisioningFailed", message), reschedule.into()]
        }
        View::Grown(claim, volume) => grow(claim, volume),
        // One that is deleted already goes with its last finalizer.
        View::Released(volume, Ok(())) => {
            vec![let_go(volume), Delete::of(Target::of(volume.as_ref())).into()]
        }
        View::Parted(volume) => vec![let_go(volume)],
        View::Released(volume, Err(why)) => {
            vec![note(volume.as_ref(), Severity::Warning, "VolumeFailedDelete", why.clone())]
        }
    }
}

/// A volume that only its node can reach, reserved for the claim.
fn volume(claim: &PersistentVolumeClaim, class: &StorageClass, host: &str, path: &str) -> PersistentVolume {
    let spec = claim.spec.clone().unwrap_or_default();
    let on_host = json!({"matchExpressions": [{"key": HOST, "operator": "In", "values": [host]}]});
    let capacity = spec.resources.and_then(|resources| resources.requests).unwrap_or_default();
    let node = annotation(&claim.metadata, SELECTED_NODE);
    let volume = json!({
        "metadata": {
            "name": volume_name(claim),
            "annotations": {PROVISIONED_BY: PROVISIONER, NODE: node},
            "finalizers": [FINALIZER],
        },
        "spec": {
            "capacity": {"storage": capacity.get("storage")},
            "accessModes": spec.access_modes,
            "volumeMode": "Filesystem",
            "storageClassName": claimed_class(claim),
            "persistentVolumeReclaimPolicy": class.reclaim_policy.as_deref().unwrap_or("Delete"),
            "claimRef": reference(claim),
            "local": {"path": path},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_host]}},
        },
    });
    serde_json::from_value(volume).unwrap_or_default()
}

/// A folder has room for whatever is asked: volume and claim only have to say so.
fn grow(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Vec<Action> {
    let size = json!({"capacity": {"storage": wanted_size(claim).to_string()}});
    let of_volume = Patch { target: Target::of(volume), subresource: None, body: json!({"spec": size}) };
    let of_claim =
        Patch { target: Target::of(claim), subresource: Some("status"), body: json!({"status": size}) };
    vec![of_volume.into(), of_claim.into()]
}

fn let_go(volume: &PersistentVolume) -> Action {
    let mut finalizers = volume.metadata.finalizers.clone().unwrap_or_default();
    finalizers.retain(|name| name != FINALIZER);
    let meta = json!({"resourceVersion": volume.metadata.resource_version, "finalizers": finalizers});
    Patch { target: Target::of(volume), subresource: None, body: json!({"metadata": meta}) }.into()
}
