//! Syncs a PV's phase, and releases a PV whose PVC was deleted.

use super::bind::{set_status, unbind};
use super::find::{has_same_volume_mode, phase};
use super::{ClaimRefState, VolumeView};
use crate::objects::metadata::annotation;
use crate::objects::storage::PROVISIONED_BY;
use crate::runner::{Action, EventToRecord, Plan, Severity, TypedResource, reference};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use serde_json::json;

pub(super) fn plan(view: &VolumeView) -> Plan {
    let volume = view.volume.as_ref();
    Plan::of(match &view.claim {
        ClaimRefState::Unbound => set_phase(volume, "Available"),
        ClaimRefState::Deleted => release(volume),
        ClaimRefState::Exists(claim) => {
            match claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref()) {
                Some(name) if Some(name) == volume.metadata.name.as_ref() => set_phase(volume, "Bound"),
                Some(name) if !name.is_empty() => bound_elsewhere(volume),
                // Nothing to do for the PV: the binding is completed when the PVC is reconciled.
                _ if has_same_volume_mode(volume, claim) => Vec::new(),
                _ => volume_mode_mismatch_events(volume, claim),
            }
        }
    })
}

pub(super) fn reclaim_policy(volume: &PersistentVolume) -> &str {
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    policy.unwrap_or("Retain")
}

fn set_phase(volume: &PersistentVolume, next: &str) -> Vec<Action> {
    if phase(volume) == next {
        return Vec::new();
    }
    vec![set_status(volume, json!({"phase": next, "message": null}))]
}

/// Handles a PV whose PVC is bound to another PV: releases it if it was dynamically provisioned with the
/// `Delete` policy, and otherwise unbinds it.
fn bound_elsewhere(volume: &PersistentVolume) -> Vec<Action> {
    let was_provisioned = annotation(&volume.metadata, PROVISIONED_BY).is_some();
    if was_provisioned && reclaim_policy(volume) == "Delete" { release(volume) } else { unbind(volume) }
}

/// Marks a PV `Released`, for an administrator or its provisioner to reclaim, or `Failed` if nothing can
/// reclaim it. A `Failed` phase is kept.
fn release(volume: &PersistentVolume) -> Vec<Action> {
    if phase(volume) == "Failed" {
        return Vec::new();
    }

    let mut actions = set_phase(volume, "Released");
    if let Some((reason, message)) = reclaim_failure(volume) {
        actions.push(set_status(volume, json!({"phase": "Failed", "message": message})));
        actions.push(warning_event(volume, reason, message));
    }
    actions
}

/// Returns the Event reason and message if no component can carry out the PV's reclaim policy.
fn reclaim_failure(volume: &PersistentVolume) -> Option<(&'static str, String)> {
    let provisioner = annotation(&volume.metadata, PROVISIONED_BY).filter(|name| !name.is_empty());
    let has_driver = volume.spec.as_ref().is_some_and(|spec| spec.csi.is_some());
    match (reclaim_policy(volume), provisioner) {
        ("Retain", _) => None,
        // A CSI driver has taken over from the in-tree plugin, and deletes only a `Released` volume.
        _ if annotation(&volume.metadata, "pv.kubernetes.io/migrated-to").is_some() => None,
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
        ("Recycle", _) if super::recycle::recyclable_source(volume).is_some() => None,
        ("Recycle", _) => {
            Some(("VolumeFailedRecycle", "No recycler plugin found for the volume!".to_owned()))
        }
        _ => {
            let message = "Volume has unrecognized PersistentVolumeReclaimPolicy";
            Some(("VolumeUnknownReclaimPolicy", message.to_owned()))
        }
    }
}

fn warning_event<K: TypedResource>(about: &K, reason: &'static str, message: String) -> Action {
    EventToRecord { about: reference(about), severity: Severity::Warning, reason, message }.into()
}

/// Records `VolumeMismatch` Events for a pre-bound PV and PVC whose `volumeMode` differs, which can never be bound.
fn volume_mode_mismatch_events(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Vec<Action> {
    let volume_name = volume.metadata.name.as_deref().unwrap_or_default();
    let claim_name = claim.metadata.name.as_deref().unwrap_or_default();
    let to_volume = format!(
        "Cannot bind PersistentVolume to requested PersistentVolumeClaim {claim_name:?} due to incompatible volumeMode."
    );
    let to_claim = format!(
        "Cannot bind PersistentVolume {volume_name:?} to requested PersistentVolumeClaim due to incompatible volumeMode."
    );
    vec![warning_event(volume, "VolumeMismatch", to_volume), warning_event(claim, "VolumeMismatch", to_claim)]
}
