//! The phase of a volume, and what becomes of one whose claim is gone.

use super::bind::{set_status, unbind};
use super::find::{has_mode, phase};
use super::{Claimant, VolumeView};
use crate::runner::{Action, Kind, Note, Plan, Severity, reference};
use crate::storage::{PROVISIONED_BY, annotation};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use serde_json::{Value, json};

pub(super) fn plan(view: &VolumeView) -> Plan {
    let volume = view.volume.as_ref();
    Plan::of(match &view.claim {
        Claimant::None => enter(volume, "Available").into_iter().collect(),
        Claimant::Gone => release(volume),
        Claimant::Here(claim) => match claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref()) {
            Some(name) if Some(name) == volume.metadata.name.as_ref() => {
                enter(volume, "Bound").into_iter().collect()
            }
            Some(name) if !name.is_empty() => bound_elsewhere(volume),
            // The claim's own look binds both.
            _ if has_mode(volume, claim) => Vec::new(),
            _ => complain(volume, claim),
        },
    })
}

pub(super) fn policy(volume: &PersistentVolume) -> &str {
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    policy.unwrap_or("Retain")
}

fn enter(volume: &PersistentVolume, next: &str) -> Option<Action> {
    (phase(volume) != next).then(|| set_status(volume, json!({"phase": next, "message": Value::Null})))
}

/// A volume that was made for a claim which has found another goes; any other is free again.
fn bound_elsewhere(volume: &PersistentVolume) -> Vec<Action> {
    let was_made = annotation(&volume.metadata, PROVISIONED_BY).is_some();
    if was_made && policy(volume) == "Delete" { release(volume) } else { unbind(volume) }
}

/// The volume is released, and waits for an administrator or for its provisioner to take it away. A failure stays visible.
fn release(volume: &PersistentVolume) -> Vec<Action> {
    let released = !matches!(phase(volume), "Released" | "Failed");
    let mut actions: Vec<Action> = enter(volume, "Released").filter(|_| released).into_iter().collect();
    actions.extend(trouble(volume).filter(|_| phase(volume) != "Failed").into_iter().flat_map(
        |(reason, message)| {
            let failed = set_status(volume, json!({"phase": "Failed", "message": message}));
            [failed, note(volume, reason, message)]
        },
    ));
    actions
}

/// Why nobody will do what the reclaim policy says.
fn trouble(volume: &PersistentVolume) -> Option<(&'static str, String)> {
    let provisioner = annotation(&volume.metadata, PROVISIONED_BY).filter(|name| !name.is_empty());
    let has_driver = volume.spec.as_ref().is_some_and(|spec| spec.csi.is_some());
    match (policy(volume), provisioner) {
        ("Retain", _) => None,
        ("Delete", Some(name)) if name.starts_with("kubernetes.io/") => {
            Some(("VolumeFailedDelete", format!("no volume plugin matched name: {name}")))
        }
        ("Delete", Some(_)) => None,
        ("Delete", None) if has_driver => None,
        ("Delete", None) => {
            let name = volume.metadata.name.as_deref().unwrap_or_default();
            let message = format!(
                "error getting deleter volume plugin for volume {name:?}: no deletable volume plugin matched"
            );
            Some(("VolumeFailedDelete", message))
        }
        ("Recycle", _) if super::recycle::source(volume).is_some() => None,
        ("Recycle", _) => {
            Some(("VolumeFailedRecycle", "No recycler plugin found for the volume!".to_owned()))
        }
        _ => {
            let message = "Volume has unrecognized PersistentVolumeReclaimPolicy";
            Some(("VolumeUnknownReclaimPolicy", message.to_owned()))
        }
    }
}

fn note<K: Kind>(about: &K, reason: &'static str, message: String) -> Action {
    Note { about: reference(about), severity: Severity::Warning, reason, message }.into()
}

/// A volume that is reserved for a claim of the other mode is never bound.
fn complain(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Vec<Action> {
    let name = |name: Option<&String>| name.cloned().unwrap_or_default();
    let (of_volume, of_claim) = (name(volume.metadata.name.as_ref()), name(claim.metadata.name.as_ref()));
    let to_volume = format!(
        "Cannot bind PersistentVolume to requested PersistentVolumeClaim {of_claim:?} due to incompatible volumeMode."
    );
    let to_claim = format!(
        "Cannot bind PersistentVolume {of_volume:?} to requested PersistentVolumeClaim due to incompatible volumeMode."
    );
    vec![note(volume, "VolumeMismatch", to_volume), note(claim, "VolumeMismatch", to_claim)]
}
