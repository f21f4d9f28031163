//! Syncs a PV's phase, and releases a PV whose PVC was deleted.

use super::bind::{set_status, unbind};
use super::find::{has_same_volume_mode, phase};
use super::{ClaimRefState, VolumeView};
use crate::objects::metadata::annotation;
use crate::objects::storage::PROVISIONED_BY;
use crate::runner::{Action, EventToRecord, Plan, Severity, TypedResource, reference};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use serde_json::json;

/// The annotation that names the CSI driver to which an in-tree PV has been migrated.
const MIGRATED_TO: &str = "pv.kubernetes.io/migrated-to";
/// The name prefix of upstream's in-tree volume plugins.
const IN_TREE_PLUGIN_PREFIX: &str = "kubernetes.io/";

pub(super) fn plan(view: &VolumeView) -> Plan {
    let volume = view.volume.as_ref();
    Plan::of(match &view.claim {
        ClaimRefState::Unbound => set_phase(volume, "Available"),
        ClaimRefState::Deleted => release(volume),
        ClaimRefState::Exists(claim) => sync_with_claim(volume, claim),
    })
}

/// Handles a PV whose `claimRef` points to an existing PVC.
fn sync_with_claim(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Vec<Action> {
    if let Some(name) = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref())
        && !name.is_empty()
    {
        let is_this_volume = volume.metadata.name.as_ref() == Some(name);
        return if is_this_volume { set_phase(volume, "Bound") } else { bound_elsewhere(volume) };
    }

    if !has_same_volume_mode(volume, claim) {
        return volume_mode_mismatch_events(volume, claim);
    }

    // The PVC names no PV yet. The binding is completed when the PVC is reconciled.
    Vec::new()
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
    if let Err(error) = check_reclaimable(volume) {
        let message = error.to_string();
        actions.push(set_status(volume, json!({"phase": "Failed", "message": message})));
        actions.push(warning_event(volume, error.event_reason(), message));
    }
    actions
}

/// The reason why no component can carry out a PV's reclaim policy.
#[derive(Debug, thiserror::Error)]
enum ReclaimError {
    #[error("no volume plugin matched name: {provisioner}")]
    InTreeProvisioner { provisioner: String },
    #[error("error getting deleter volume plugin for volume {volume:?}: no deletable volume plugin matched")]
    NoDeleter { volume: String },
    #[error("No recycler plugin found for the volume!")]
    NoRecycler,
    #[error("Volume has unrecognized PersistentVolumeReclaimPolicy")]
    UnknownPolicy,
}

impl ReclaimError {
    fn event_reason(&self) -> &'static str {
        match self {
            Self::InTreeProvisioner { .. } | Self::NoDeleter { .. } => "VolumeFailedDelete",
            Self::NoRecycler => "VolumeFailedRecycle",
            Self::UnknownPolicy => "VolumeUnknownReclaimPolicy",
        }
    }
}

/// Checks that some component can carry out the PV's reclaim policy.
fn check_reclaimable(volume: &PersistentVolume) -> Result<(), ReclaimError> {
    // A CSI driver has taken over from the in-tree plugin, and deletes only a `Released` volume.
    if annotation(&volume.metadata, MIGRATED_TO).is_some() {
        return Ok(());
    }

    match reclaim_policy(volume) {
        "Retain" => Ok(()),
        "Delete" => check_deletable(volume),
        "Recycle" => super::recycle::recyclable_source(volume).is_some().ok_or(ReclaimError::NoRecycler),
        _ => Err(ReclaimError::UnknownPolicy),
    }
}

/// Checks that a provisioner or a CSI driver is responsible for deleting the PV, since this controller deletes none.
fn check_deletable(volume: &PersistentVolume) -> Result<(), ReclaimError> {
    if let Some(provisioner) = annotation(&volume.metadata, PROVISIONED_BY)
        && !provisioner.is_empty()
    {
        if provisioner.starts_with(IN_TREE_PLUGIN_PREFIX) {
            return Err(ReclaimError::InTreeProvisioner { provisioner: provisioner.to_owned() });
        }
        return Ok(());
    }

    let has_driver = volume.spec.as_ref().is_some_and(|spec| spec.csi.is_some());
    if !has_driver {
        return Err(ReclaimError::NoDeleter { volume: volume.metadata.name.clone().unwrap_or_default() });
    }
    Ok(())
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
