//! Compares a pending claim with the existing PersistentVolumes of its class.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube_api_values::quantity::parse_nanos;
use kube_ctrl_informer::Field;

use super::claim::requested_storage;
use super::object::{Metadata, SpecAndStatus, quantity};
use super::{Finding, Observed};

/// Explains why no unused volume fits the claim. Returns `None` if the class has no unused volume, or one may fit.
pub(super) fn check(claim: &PersistentVolumeClaim, observed: &Observed) -> Option<Finding> {
    let volumes = observed.list::<PersistentVolume>("")?;
    if !observed.is_complete::<PersistentVolume>("") {
        return None;
    }

    let class = claim.spec().storage_class_name.as_deref().unwrap_or_default();
    let unused: Vec<&PersistentVolume> = volumes
        .into_iter()
        .filter(|volume| volume.spec().storage_class_name.as_deref().unwrap_or_default() == class)
        .filter(|volume| volume.status().phase.as_deref() != Some("Bound"))
        .collect();

    let may_fit = unused.iter().any(|volume| mismatch(claim, volume).is_none());
    if may_fit {
        return None;
    }
    let first = unused.first().copied()?;
    mismatch(claim, first)
}

/// Returns why the volume does not fit the claim, or `None` if it may.
fn mismatch(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Option<Finding> {
    let subject = format!("no volume fits the claim: PersistentVolume {:?}", volume.name());

    let finding = if volume.status().phase.as_deref() == Some("Released") {
        let owner =
            volume.spec().claim_ref.as_ref().and_then(|owner| owner.name.as_deref()).unwrap_or_default();
        Finding::error(format!("{subject} is Released, and still reserved for the deleted claim {owner:?}"))
            .remedy("If its data may be reused, remove the volume's claimRef.")
    } else {
        let remedy =
            "Create a volume that fits the claim, or create the claim again with what the volume offers.";
        Finding::error(format!("{subject} {}", difference(claim, volume)?)).remedy(remedy)
    };
    Some(finding.about(volume.link()))
}

/// Describes the first requirement of the claim that the volume does not meet.
fn difference(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Option<String> {
    let wanted = claim.spec();
    let offered = volume.spec();

    let request = requested_storage(claim);
    let capacity = quantity(offered.capacity.as_ref(), "storage").unwrap_or_default();
    if parse_nanos(capacity) < parse_nanos(request) {
        return Some(format!("has {capacity}, not {request}"));
    }

    let offered_modes = offered.access_modes.items();
    if let Some(mode) = wanted.access_modes.items().iter().find(|mode| !offered_modes.contains(mode)) {
        return Some(format!("lacks access mode {mode}"));
    }

    if wanted.volume_mode != offered.volume_mode {
        return Some(format!("has volumeMode {}", offered.volume_mode.as_deref().unwrap_or_default()));
    }
    None
}
