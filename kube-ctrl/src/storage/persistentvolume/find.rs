//! Matches PVs to PVCs.

use crate::objects::storage::{claim_of, class_of, requested_class, requested_size, size};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec};
use kube::core::{Selector, SelectorExt};
use kube_api_values::quantity::Quantity;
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
    let offered = volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref());
    let requested = claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref());
    offered.unwrap_or("Filesystem") == requested.unwrap_or("Filesystem")
}

/// Returns why a PV cannot be bound to a PVC, with upstream's message.
pub(super) fn mismatch(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<String> {
    if volume.metadata.deletion_timestamp.is_some() {
        let name = volume.metadata.name.as_deref().unwrap_or_default();
        return Some(format!("the volume is marked for deletion {name:?}"));
    }

    let empty = PersistentVolumeSpec::default();
    let offered = volume.spec.as_ref().unwrap_or(&empty);
    let requested = claim.spec.as_ref();
    if size(offered.capacity.as_ref()).is_none_or(|size| size < requested_size(claim)) {
        return Some("requested PV is too small".to_owned());
    }

    // A pre-bound PV may have any class.
    if class_of(volume) != requested_class(claim).unwrap_or_default() && !is_bound_to_claim(volume, claim) {
        return Some("storageClassName does not match".to_owned());
    }

    let offered_attributes = offered.volume_attributes_class_name.as_deref();
    let requested_attributes = requested.and_then(|spec| spec.volume_attributes_class_name.as_deref());
    if offered_attributes.unwrap_or_default() != requested_attributes.unwrap_or_default() {
        return Some("volumeAttributesClassName does not match".to_owned());
    }

    if !has_same_volume_mode(volume, claim) {
        return Some("incompatible volumeMode".to_owned());
    }

    let offered_modes = offered.access_modes.as_deref().unwrap_or_default();
    let requested_modes = requested.and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default();
    if !requested_modes.iter().all(|mode| offered_modes.contains(mode)) {
        return Some("incompatible accessMode".to_owned());
    }
    None
}

/// Whether a PV may be bound to any PVC that it matches.
pub(super) fn is_available(volume: &PersistentVolume) -> bool {
    claim_of(volume).is_none() && phase(volume) == "Available" && volume.metadata.deletion_timestamp.is_none()
}

/// Returns an available PV's index key. PVs with the same key have the same [`mismatch`] with any PVC, and
/// [`find_best_match`] ranks them by name.
pub(super) fn offer_index_keys(volume: &PersistentVolume) -> Vec<String> {
    let Some(spec) = &volume.spec else { return Vec::new() };
    if !is_available(volume) {
        return Vec::new();
    }

    let PersistentVolumeSpec { access_modes, capacity, volume_attributes_class_name, volume_mode, .. } = spec;
    vec![format!(
        "{:?}",
        (class_of(volume), access_modes, capacity, volume_attributes_class_name, volume_mode)
    )]
}

/// Returns a predicate for the PVs that a PVC's label selector matches, or `None` if the selector is invalid.
pub(super) fn volume_selector(claim: &PersistentVolumeClaim) -> Option<impl Fn(&PersistentVolume) -> bool> {
    let selector = claim.spec.as_ref().and_then(|spec| spec.selector.clone());
    let selector = selector.map(Selector::try_from).transpose().ok()?;
    let no_labels = BTreeMap::new();
    Some(move |volume: &PersistentVolume| {
        let labels = volume.metadata.labels.as_ref().unwrap_or(&no_labels);
        selector.as_ref().is_none_or(|selector| selector.matches(labels))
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
    let candidates = volumes.iter().filter(|volume| {
        is_bound_to_claim(volume, claim) || (!delays_binding && is_available(volume) && is_selected(volume))
    });
    candidates.filter(|volume| mismatch(volume, claim).is_none()).min_by_key(|volume| Rank::of(volume))
}

/// The order in which matching PVs are preferred. The lowest wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_unclaimed: bool,
    access_modes: usize,
    size: Option<Quantity>,
    name: Option<String>,
}

impl Rank {
    fn of(volume: &PersistentVolume) -> Self {
        let spec = volume.spec.as_ref();
        Self {
            is_unclaimed: claim_of(volume).is_none(),
            access_modes: spec.and_then(|spec| spec.access_modes.as_ref()).map_or(0, Vec::len),
            size: size(spec.and_then(|spec| spec.capacity.as_ref())),
            name: volume.metadata.name.clone(),
        }
    }
}
