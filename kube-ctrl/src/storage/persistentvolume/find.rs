//! Matches PVs to PVCs.

use crate::objects::storage::{claim_of, class_of, requested_class, requested_size, size};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec};
use kube::core::{Selector, SelectorExt};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Whether a PV's `claimRef` points to a PVC, by name and, if it has one, by UID.
pub(super) fn is_bound_to_claim(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    claim_of(volume).is_some_and(|reference| {
        let uid = reference.uid.as_ref().filter(|uid| !uid.is_empty());
        reference.name == claim.metadata.name
            && reference.namespace == claim.metadata.namespace
            && uid.is_none_or(|uid| Some(uid) == claim.metadata.uid.as_ref())
    })
}

pub(super) fn phase(volume: &PersistentVolume) -> &str {
    volume.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// Whether a PV and a PVC have the same `volumeMode`.
pub(super) fn has_same_volume_mode(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let mode = |mode: Option<&String>| mode.map_or("Filesystem", String::as_str).to_owned();
    let offered = volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_ref());
    mode(offered) == mode(claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_ref()))
}

/// Returns why a PV cannot be bound to a PVC, with upstream's message.
pub(super) fn mismatch(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<String> {
    let empty = PersistentVolumeSpec::default();
    let offered = volume.spec.as_ref().unwrap_or(&empty);
    let requested = claim.spec.as_ref();
    let attributes = |name: Option<&String>| name.cloned().unwrap_or_default();
    let modes = requested.and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default();
    let has = |mode: &String| offered.access_modes.iter().flatten().any(|offered| offered == mode);
    let reason = match () {
        () if volume.metadata.deletion_timestamp.is_some() => {
            let name = volume.metadata.name.as_deref().unwrap_or_default();
            return Some(format!("the volume is marked for deletion {name:?}"));
        }
        () if size(offered.capacity.as_ref()).is_none_or(|size| size < requested_size(claim)) => {
            "requested PV is too small"
        }
        // A pre-bound PV may have any class.
        () if class_of(volume) != requested_class(claim).unwrap_or_default()
            && !is_bound_to_claim(volume, claim) =>
        {
            "storageClassName does not match"
        }
        () if attributes(offered.volume_attributes_class_name.as_ref())
            != attributes(requested.and_then(|spec| spec.volume_attributes_class_name.as_ref())) =>
        {
            "volumeAttributesClassName does not match"
        }
        () if !has_same_volume_mode(volume, claim) => "incompatible volumeMode",
        () if !modes.iter().all(has) => "incompatible accessMode",
        () => return None,
    };
    Some(reason.to_owned())
}

/// Whether a PV may be bound to any PVC that it matches.
pub(super) fn is_available(volume: &PersistentVolume) -> bool {
    claim_of(volume).is_none() && phase(volume) == "Available" && volume.metadata.deletion_timestamp.is_none()
}

/// Returns an available PV's index key. PVs with the same key have the same [`mismatch`] with any PVC, and
/// [`find_best_match`] ranks them by name.
pub(super) fn offer_index_keys(volume: &PersistentVolume) -> Vec<String> {
    let key = |spec: &PersistentVolumeSpec| {
        let PersistentVolumeSpec {
            access_modes, capacity, volume_attributes_class_name, volume_mode, ..
        } = spec;
        format!("{:?}", (class_of(volume), access_modes, capacity, volume_attributes_class_name, volume_mode))
    };
    volume.spec.iter().filter(|_| is_available(volume)).map(key).collect()
}

/// Returns a predicate for the PVs that a PVC's label selector matches, or `None` if the selector is invalid.
pub(super) fn volume_selector(claim: &PersistentVolumeClaim) -> Option<impl Fn(&PersistentVolume) -> bool> {
    let selector = claim.spec.as_ref().and_then(|spec| spec.selector.clone());
    let selector = selector.map(Selector::try_from).transpose().ok()?;
    let none = BTreeMap::new();
    Some(move |volume: &PersistentVolume| {
        selector.as_ref().is_none_or(|s| s.matches(volume.metadata.labels.as_ref().unwrap_or(&none)))
    })
}

/// Returns the PV that is pre-bound to a PVC, or else the match with the fewest access modes and smallest
/// capacity. With `WaitForFirstConsumer` only a pre-bound PV is returned, since the scheduler chooses among
/// the others.
pub(super) fn find_best_match<'a>(
    claim: &PersistentVolumeClaim,
    volumes: &'a [Arc<PersistentVolume>],
    delays_binding: bool,
) -> Option<&'a Arc<PersistentVolume>> {
    let is_selected = volume_selector(claim)?;
    let is_match = |volume: &&Arc<PersistentVolume>| {
        let free = || !delays_binding && is_available(volume);
        (is_bound_to_claim(volume, claim) || (free() && is_selected(volume)))
            && mismatch(volume, claim).is_none()
    };
    let rank = |volume: &&Arc<PersistentVolume>| {
        let spec = volume.spec.as_ref();
        let modes = spec.and_then(|spec| spec.access_modes.as_ref()).map_or(0, Vec::len);
        let size = size(spec.and_then(|spec| spec.capacity.as_ref()));
        (claim_of(volume).is_none(), modes, size, volume.metadata.name.clone())
    };
    volumes.iter().filter(is_match).min_by_key(rank)
}
