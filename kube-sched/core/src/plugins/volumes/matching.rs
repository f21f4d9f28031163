//! Matches PVCs to PVs, and checks whether a PV can be provisioned on a node.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use k8s_openapi::api::core::v1::{ObjectReference, TopologySelectorTerm};
use k8s_openapi::api::storage::v1::{CSIStorageCapacity, StorageClass};

use crate::resources::value;
use crate::selector::labels_match;
use crate::snapshot::{Claim, Storage, Volume};

type NodeLabels = BTreeMap<String, String>;

/// The provisioner name of StorageClasses that have only statically created PVs.
pub(crate) const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// Whether the PVC's StorageClass has the `WaitForFirstConsumer` binding mode.
pub(crate) fn is_delayed_binding(storage: &Storage, claim: &Claim) -> bool {
    let class = storage.class(&claim.class);
    class.and_then(|class| class.volume_binding_mode.as_deref()) == Some("WaitForFirstConsumer")
}

/// Finds a PV for the PVC on a node with these labels: the PV that is pre-bound to it, or else the smallest
/// available match that is neither assumed for another PVC nor in `chosen`.
pub(super) fn find_matching_volume<'a>(
    storage: &'a Storage,
    claim: &Claim,
    labels: &NodeLabels,
    chosen: &[(Claim, Volume)],
) -> Option<&'a Volume> {
    let mut best: Option<&Volume> = None;
    for volume in storage.volumes_of(&claim.class).filter(|volume| satisfies_claim(claim, volume)) {
        if chosen.iter().any(|(_, other)| other.name == volume.name) || storage.is_planned(&volume.name) {
            continue;
        }
        match volume.claim() {
            // A PVC gets its pre-bound PV or none.
            Some(reference) if is_prebound_to(reference, claim) => {
                return if volume.reachable_from(labels) { Some(volume) } else { None };
            }
            Some(_) => {}
            None => {
                let smaller =
                    best.is_none_or(|best| rank(storage, claim, volume) < rank(storage, claim, best));
                if smaller && is_available(volume) && volume.reachable_from(labels) {
                    best = Some(volume);
                }
            }
        }
    }
    best
}

/// Finds the PV that the PV controller would bind to a PVC that waits for no pod.
pub(crate) fn find_immediate_volume<'a>(storage: &'a Storage, claim: &Claim) -> Option<&'a Volume> {
    storage
        .volumes_of(&claim.class)
        .filter(|volume| claim.volume.as_deref().is_none_or(|name| *name == *volume.name))
        .filter(|volume| is_free_for(claim, volume) && satisfies_claim(claim, volume))
        .min_by_key(|volume| (volume.claim().is_none(), rank(storage, claim, volume)))
}

fn is_free_for(claim: &Claim, volume: &Volume) -> bool {
    match volume.claim() {
        Some(reference) => is_prebound_to(reference, claim),
        None => is_available(volume),
    }
}

/// Orders the PVs for a PVC, the smallest first. A simulation's seed decides between those of one size.
fn rank(storage: &Storage, claim: &Claim, volume: &Volume) -> impl Ord + use<> {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let tie_break = storage.tie_break_seed.map(|seed| hasher.hash_one((seed, &claim.key, &volume.name)));
    (volume.capacity, tie_break)
}

/// Whether the PV satisfies the PVC's spec, ignoring node affinity.
fn satisfies_claim(claim: &Claim, volume: &Volume) -> bool {
    let (Some(claim_spec), Some(spec)) = (&claim.object.spec, &volume.object.spec) else { return false };
    let requested_mode = claim_spec.volume_mode.as_deref().unwrap_or("Filesystem");
    let offered = spec.access_modes.as_deref().unwrap_or_default();
    let selected = claim_spec
        .selector
        .as_ref()
        .is_none_or(|selector| labels_match(Some(selector), volume.object.metadata.labels.as_ref()));
    volume.object.metadata.deletion_timestamp.is_none()
        && volume.capacity >= claim.size
        && requested_mode == spec.volume_mode.as_deref().unwrap_or("Filesystem")
        && claim_spec.volume_attributes_class_name == spec.volume_attributes_class_name
        && claim.access_modes().iter().all(|mode| offered.contains(mode))
        && selected
}

fn is_available(volume: &Volume) -> bool {
    volume.object.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Available")
}

fn is_prebound_to(reference: &ObjectReference, claim: &Claim) -> bool {
    let metadata = &claim.object.metadata;
    reference.name == metadata.name
        && reference.namespace == metadata.namespace
        && reference.uid.as_ref().is_none_or(|uid| uid.is_empty() || Some(uid) == metadata.uid.as_ref())
}

/// The reason why a PV cannot be provisioned for a PVC on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProvisionError {
    /// The StorageClass is missing, has no provisioner, or does not allow the node's topology.
    Unavailable,
    /// The CSI driver reports too little storage capacity for the node.
    InsufficientCapacity,
}

/// Checks whether a PV can be provisioned for the PVC on a node with these labels.
pub(super) fn check_provisionable(
    storage: &Storage,
    claim: &Claim,
    labels: &NodeLabels,
) -> Result<(), ProvisionError> {
    let class = storage.class(&claim.class).ok_or(ProvisionError::Unavailable)?;
    let provisioner = class.provisioner.as_str();
    if provisioner.is_empty() || provisioner == NO_PROVISIONER {
        return Err(ProvisionError::Unavailable);
    }
    let topologies = class.allowed_topologies.as_deref().unwrap_or_default();
    if !topologies.is_empty() && !topologies.iter().any(|term| topology_matches(term, labels)) {
        return Err(ProvisionError::Unavailable);
    }
    if has_enough_capacity(storage, claim, class, labels) {
        Ok(())
    } else {
        Err(ProvisionError::InsufficientCapacity)
    }
}

/// Whether the labels match an `allowedTopologies` term. As in node selectors, an empty term matches nothing.
fn topology_matches(term: &TopologySelectorTerm, labels: &NodeLabels) -> bool {
    let requirements = term.match_label_expressions.as_deref().unwrap_or_default();
    !requirements.is_empty()
        && requirements.iter().all(|requirement| {
            labels.get(&requirement.key).is_some_and(|value| requirement.values.contains(value))
        })
}

/// Whether the CSI driver has enough storage capacity for the node; true if it does not report capacity.
fn has_enough_capacity(storage: &Storage, claim: &Claim, class: &StorageClass, labels: &NodeLabels) -> bool {
    let driver = storage.csi_driver(&class.provisioner);
    let reports = driver.and_then(|driver| driver.spec.storage_capacity).unwrap_or_default();
    if !reports || claim.size == 0 {
        return true;
    }

    let name = class.metadata.name.as_deref().unwrap_or_default();
    storage.capacities().any(|capacity| {
        capacity.storage_class_name == name
            && largest_volume(capacity).is_some_and(|limit| limit >= claim.size)
            && labels_match(capacity.node_topology.as_ref(), Some(labels))
    })
}

fn largest_volume(capacity: &CSIStorageCapacity) -> Option<i64> {
    let limit = capacity.maximum_volume_size.as_ref().or(capacity.capacity.as_ref())?;
    value(&limit.0).ok()
}
