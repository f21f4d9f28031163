//! The writes that bind a PVC and a PV to each other.
//!
//! The PV is written first. A crash between the writes leaves a PV whose `claimRef` names the PVC, and the
//! next reconcile continues from there.

use super::find::{is_bound_to_claim, phase};
use crate::objects::metadata::annotation;
use crate::objects::storage::{BIND_COMPLETED, BOUND_BY_CONTROLLER, PRE_RESIZE_CAPACITY, claim_of};
use crate::runner::{Action, Patch, Target, TypedResource, reference};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube_api_values::quantity::Quantity;
use serde_json::{Value, json};

/// Patches an object's status without a resourceVersion precondition, because an earlier action may have
/// changed the object.
pub(super) fn set_status<K: TypedResource>(object: &K, status: Value) -> Action {
    let body = json!({"metadata": {"uid": object.meta().uid}, "status": status});
    Patch { target: Target::of(object), subresource: Some("status"), body }.amend()
}

/// Returns the writes still needed to bind a PV and a PVC.
pub(super) fn bind(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Vec<Action> {
    let mut actions = Vec::new();
    if let Some(reserved) = volume_with_claim_ref(volume, claim) {
        actions.push(Action::Update(reserved.into()));
    }
    if phase(volume) != "Bound" {
        actions.push(set_status(volume, json!({"phase": "Bound", "message": null})));
    }

    if let Some(bound) = claim_with_volume_name(claim, volume) {
        actions.push(Action::Update(bound.into()));
    }
    if let Some(status) = claim_status(claim, volume) {
        actions.push(set_status(claim, status));
    }
    actions
}

/// Returns the PV with its `claimRef` set to the PVC, or `None` if no update is needed.
fn volume_with_claim_ref(
    volume: &PersistentVolume,
    claim: &PersistentVolumeClaim,
) -> Option<PersistentVolume> {
    let claim_ref = claim_of(volume);
    if is_bound_to_claim(volume, claim)
        && claim_ref.is_some_and(|claim_ref| claim_ref.uid == claim.metadata.uid)
    {
        return None;
    }

    // The annotation tells our binding from a user's pre-binding, which `unbind` keeps.
    let mut reserved = volume.clone();
    if !is_bound_to_claim(volume, claim) {
        let annotations = reserved.metadata.annotations.get_or_insert_default();
        annotations.insert(BOUND_BY_CONTROLLER.to_owned(), "yes".to_owned());
    }
    reserved.spec.get_or_insert_default().claim_ref = Some(reference(claim));
    Some(reserved)
}

/// Returns the PVC with its `volumeName` and bind annotations set, or `None` if no update is needed.
fn claim_with_volume_name(
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
) -> Option<PersistentVolumeClaim> {
    let mut bound = claim.clone();
    let annotations = bound.metadata.annotations.get_or_insert_default();
    annotations.entry(BIND_COMPLETED.to_owned()).or_insert_with(|| "yes".to_owned());
    let name = &mut bound.spec.get_or_insert_default().volume_name;
    if *name != volume.metadata.name {
        name.clone_from(&volume.metadata.name);
        annotations.entry(BOUND_BY_CONTROLLER.to_owned()).or_insert_with(|| "yes".to_owned());
    }
    if bound == *claim { None } else { Some(bound) }
}

/// Returns the status patch for a bound PVC. Capacity is copied from the PV only when binding, because on
/// expansion the file system grows later than the disk.
fn claim_status(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Option<Value> {
    let status = claim.status.clone().unwrap_or_default();
    let spec = volume.spec.clone().unwrap_or_default();
    let becomes_bound = status.phase.as_deref() != Some("Bound");
    if !becomes_bound && status.access_modes == spec.access_modes {
        return None;
    }

    let mut new = json!({"phase": "Bound", "accessModes": spec.access_modes});
    if becomes_bound {
        let before_resize = annotation(&volume.metadata, PRE_RESIZE_CAPACITY);
        new["capacity"] = match before_resize.filter(|size| size.parse::<Quantity>().is_ok()) {
            Some(size) => json!({"storage": size}),
            None => json!(spec.capacity),
        };
        new["currentVolumeAttributesClassName"] = json!(spec.volume_attributes_class_name);
    }
    Some(new)
}

/// Unbinds a PV whose PVC is bound to another PV. A pre-binding made by a user is kept, without its UID.
pub(super) fn unbind(volume: &PersistentVolume) -> Vec<Action> {
    let mut free = volume.clone();
    let spec = free.spec.get_or_insert_default();
    if annotation(&volume.metadata, BOUND_BY_CONTROLLER).is_some() {
        spec.claim_ref = None;
        free.metadata.annotations.get_or_insert_default().remove(BOUND_BY_CONTROLLER);
    } else if let Some(claim) = &mut spec.claim_ref {
        claim.uid = None;
    }
    vec![Action::Update(free.into()), set_status(volume, json!({"phase": "Available", "message": null}))]
}
