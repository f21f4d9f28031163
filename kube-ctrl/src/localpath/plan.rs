//! What is written about a folder.

use super::{DRIVER, PROVISIONER, Provision, View};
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

fn parameter<'a>(class: &'a StorageClass, key: &str) -> Option<&'a String> {
    class.parameters.as_ref()?.get(key)
}

fn is_sized(class: &StorageClass) -> bool {
    parameter(class, "sized").is_some_and(|sized| sized == "true")
}

/// The volume that a claim asks for, or why there can be none.
pub(super) fn provision(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: &str,
) -> Result<Provision, String> {
    let spec = claim.spec.clone().unwrap_or_default();
    let block = spec.volume_mode.as_deref() == Some("Block");
    let is_known = |(key, value): &(&String, &String)| match key.as_str() {
        "sized" => ["true", "false"].contains(&value.as_str()),
        key => key == "fsType" && is_sized(class),
    };
    if let Some((key, value)) = class.parameters.iter().flatten().find(|parameter| !is_known(parameter)) {
        return Err(format!("local-path does not support the parameter {key}: {value:?}"));
    }
    let refusals = [
        (block && !is_sized(class), "block volumes, except in a StorageClass with the parameter sized"),
        (spec.data_source.is_some() || spec.data_source_ref.is_some(), "data sources"),
        (spec.selector.is_some(), "selectors"),
    ];
    if let Some((_, what)) = refusals.iter().find(|(is_refused, _)| *is_refused) {
        return Err(format!("local-path does not support {what}"));
    }
    let bytes = is_sized(class).then(|| u64::try_from(wanted_size(claim).value()).unwrap_or(u64::MAX));
    let fs_type = parameter(class, "fsType").filter(|_| !block).cloned().unwrap_or_default();
    Ok(Provision { volume: volume_name(claim), node: node.to_owned(), bytes, block, fs_type })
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

fn is_driven(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| spec.csi.is_some())
}

pub(super) fn has_grown(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    let wanted = wanted_size(claim);
    let noted = size(volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()));
    let told = size(claim.status.as_ref().and_then(|status| status.capacity.as_ref()));
    let bound = claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Bound"));
    // The PVC of a sized volume stays behind until its node has expanded it.
    let told = told.filter(|_| !is_driven(volume));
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
    let mut volume = json!({
        "metadata": {
            "name": volume_name(claim),
            "annotations": {PROVISIONED_BY: PROVISIONER, NODE: node},
            "finalizers": [FINALIZER],
        },
        "spec": {
            "capacity": {"storage": capacity.get("storage")},
            "accessModes": spec.access_modes,
            "volumeMode": spec.volume_mode.as_deref().unwrap_or("Filesystem"),
            "mountOptions": class.mount_options,
            "storageClassName": claimed_class(claim),
            "persistentVolumeReclaimPolicy": class.reclaim_policy.as_deref().unwrap_or("Delete"),
            "claimRef": reference(claim),
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_host]}},
        },
    });
    match is_sized(class) {
        true => {
            volume["spec"]["csi"] = json!({"driver": DRIVER, "volumeHandle": volume_name(claim), "fsType": parameter(class, "fsType")})
        }
        false => volume["spec"]["local"] = json!({"path": path}),
    }
    serde_json::from_value(volume).unwrap_or_default()
}

/// A directory has room for whatever is asked: PV and PVC only have to say so. A sized volume is left to its node.
fn grow(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Vec<Action> {
    let size = json!({"storage": wanted_size(claim).to_string()});
    let waiting = json!({"type": "FileSystemResizePending", "status": "True", "message": "Waiting for a pod on the node to finish the file system resize."});
    let status = match is_driven(volume) {
        true => {
            json!({"allocatedResources": size, "allocatedResourceStatuses": {"storage": "NodeResizePending"}, "conditions": [waiting]})
        }
        false => json!({"capacity": size}),
    };
    // The PVC first: once the PV has grown, nothing is tried again.
    let of_claim =
        Patch { target: Target::of(claim), subresource: Some("status"), body: json!({"status": status}) };
    let of_volume =
        Patch { target: Target::of(volume), subresource: None, body: json!({"spec": {"capacity": size}}) };
    if is_driven(volume) {
        vec![of_claim.into(), of_volume.into()]
    } else {
        vec![of_volume.into(), of_claim.into()]
    }
}

fn let_go(volume: &PersistentVolume) -> Action {
    let mut finalizers = volume.metadata.finalizers.clone().unwrap_or_default();
    finalizers.retain(|name| name != FINALIZER);
    let meta = json!({"resourceVersion": volume.metadata.resource_version, "finalizers": finalizers});
    Patch { target: Target::of(volume), subresource: None, body: json!({"metadata": meta}) }.into()
}
