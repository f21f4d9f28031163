//! Creates the PVCs of StatefulSet pods from `volumeClaimTemplates`, and applies the PVC retention policy.
//!
//! The controller never deletes a PVC. It sets the PVC's ownerReference to the StatefulSet or to the pod, and the
//! garbage collector deletes the PVC with that owner.

use super::{StatefulSetReconcileInput, events, member};
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, EventToRecord, TypedResource, controller_of, controller_reference};
use crate::workloads::claim::owner_references_patch;
use crate::workloads::fields::omit_empty;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;

/// A pod cannot be created yet, because one of its PVCs is being deleted.
#[derive(Debug, thiserror::Error)]
#[error("pvc {name} is being deleted")]
pub(super) struct ClaimTerminating {
    name: String,
}

/// A StatefulSet's `persistentVolumeClaimRetentionPolicy`. By default, PVCs are retained in both cases.
#[derive(Clone, Copy, Debug, Default)]
struct RetentionPolicy {
    /// Whether `whenDeleted` is `Delete`.
    deletes_with_set: bool,
    /// Whether `whenScaled` is `Delete`.
    deletes_on_scale_down: bool,
}

impl RetentionPolicy {
    fn of(set: &StatefulSet) -> Self {
        let policy = set.spec.given().and_then(|spec| spec.persistent_volume_claim_retention_policy.as_ref());
        let Some(policy) = policy else { return Self::default() };
        Self {
            deletes_with_set: policy.when_deleted.as_deref() == Some("Delete"),
            deletes_on_scale_down: policy.when_scaled.as_deref() == Some("Delete"),
        }
    }
}

/// Returns a StatefulSet's `volumeClaimTemplates`.
pub(super) fn templates(set: &StatefulSet) -> &[PersistentVolumeClaim] {
    set.spec.given().and_then(|spec| spec.volume_claim_templates.as_deref()).unwrap_or_default()
}

/// Returns the name of the PVC for a claim template and a pod ordinal.
pub(super) fn name(set: &StatefulSet, template: &PersistentVolumeClaim, ordinal: i32) -> String {
    format!("{}-{}", template.metadata.name.as_deref().unwrap_or_default(), member::name(set, ordinal))
}

/// Returns a pod's volumes: one per claim template, plus the pod template's volumes that no claim overrides
/// by name.
pub(super) fn volumes(
    set: &StatefulSet,
    ordinal: i32,
    mut template_volumes: Vec<Volume>,
) -> Option<Vec<Volume>> {
    let mut volumes: Vec<Volume> = templates(set)
        .iter()
        .map(|template| Volume {
            name: template.metadata.name.clone().unwrap_or_default(),
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name: name(set, template, ordinal),
                read_only: None,
            }),
            ..Volume::default()
        })
        .collect();

    template_volumes.retain(|volume| volumes.iter().all(|claimed| claimed.name != volume.name));
    volumes.extend(template_volumes);
    omit_empty(volumes)
}

/// Builds the PVC for a claim template and a pod ordinal.
pub(crate) fn new_claim(
    set: &StatefulSet,
    template: &PersistentVolumeClaim,
    ordinal: i32,
) -> PersistentVolumeClaim {
    let selector_labels = set.spec.given().and_then(|spec| spec.selector.match_labels.clone());
    let mut labels = template.metadata.labels.clone().unwrap_or_default();
    labels.extend(selector_labels.unwrap_or_default());

    // An object has at most one controller, so one that the template names takes precedence.
    let mut owner_references = template.metadata.owner_references.clone();
    if RetentionPolicy::of(set).deletes_with_set && controller_of(template).is_none() {
        owner_references.get_or_insert_default().push(controller_reference(set));
    }

    let metadata = ObjectMeta {
        name: Some(name(set, template, ordinal)),
        namespace: set.metadata.namespace.clone(),
        labels: if labels.is_empty() { None } else { Some(labels) },
        annotations: template.metadata.annotations.clone(),
        finalizers: template.metadata.finalizers.clone(),
        owner_references,
        ..ObjectMeta::default()
    };
    PersistentVolumeClaim { metadata, spec: template.spec.clone(), status: None }
}

/// Returns the actions that create the missing PVCs for an ordinal.
pub(super) fn create_missing(
    view: &StatefulSetReconcileInput,
    ordinal: i32,
) -> Result<Vec<Action>, ClaimTerminating> {
    let set = view.set.as_ref();
    let pod_name = member::name(set, ordinal);

    let mut actions = Vec::new();
    for template in templates(set) {
        let name = name(set, template, ordinal);
        match view.claims.get(&name) {
            Some(claim) if claim.metadata.deletion_timestamp.is_some() => {
                return Err(ClaimTerminating { name });
            }
            Some(_) => {}
            None => {
                let claim = new_claim(set, template, ordinal);
                let failure = Box::new(events::claim_failure(set, &name, &pod_name));
                actions.push(Action::Create(claim.into(), Some(failure)));
                actions.push(events::claim_success(set, &name, &pod_name));
            }
        }
    }
    Ok(actions)
}

/// Whether a PVC is still owned by an earlier pod of the same name, and will be garbage collected with that pod.
pub(super) fn is_stale(view: &StatefulSetReconcileInput, ordinal: i32) -> bool {
    // Only this policy makes a pod the owner of its PVCs.
    if !RetentionPolicy::of(&view.set).deletes_on_scale_down {
        return false;
    }

    let pod_name = member::name(&view.set, ordinal);
    existing_claims(view, ordinal).any(|claim| is_owned_by_pod(claim, &pod_name))
}

/// Updates the ownerReferences of a pod's PVCs for the retention policy: the owner is the StatefulSet, or the
/// pod if it is being scaled down.
pub(super) fn update_owner_refs(view: &StatefulSetReconcileInput, pod: &Pod, ordinal: i32) -> Vec<Action> {
    existing_claims(view, ordinal)
        .flat_map(|claim| update_claim_owner_refs(&view.set, pod, ordinal, claim))
        .collect()
}

fn existing_claims(
    view: &StatefulSetReconcileInput,
    ordinal: i32,
) -> impl Iterator<Item = &PersistentVolumeClaim> {
    templates(&view.set)
        .iter()
        .filter_map(move |template| view.claims.get(&name(&view.set, template, ordinal)))
        .map(|claim| claim.as_ref())
}

fn update_claim_owner_refs(
    set: &StatefulSet,
    pod: &Pod,
    ordinal: i32,
    claim: &PersistentVolumeClaim,
) -> Vec<Action> {
    let Some(spec) = set.spec.given() else { return Vec::new() };
    let current = claim.metadata.owner_references.as_deref().unwrap_or_default();

    // The PVC's owner no longer exists, so the garbage collector will delete the PVC.
    if current.iter().any(|owner| refers_to_predecessor(owner, set) || refers_to_predecessor(owner, pod)) {
        return Vec::new();
    }

    let mut owners: Vec<OwnerReference> =
        current.iter().filter(|owner| !refers_to(owner, set) && !refers_to(owner, pod)).cloned().collect();

    // An object has at most one controller, so the policy cannot be applied to a PVC that has another.
    let policy = RetentionPolicy::of(set);
    let has_conflict = (policy.deletes_with_set || policy.deletes_on_scale_down)
        && owners.iter().any(|owner| owner.controller == Some(true));
    if !has_conflict {
        let is_condemned = !member::ordinal_range(spec).contains(&ordinal);
        if policy.deletes_on_scale_down && is_condemned {
            owners.push(controller_reference(pod));
        } else if policy.deletes_with_set {
            owners.push(controller_reference(set));
        }
    }

    let mut actions = Vec::new();
    let is_changed = owners.len() != current.len() || owners.iter().any(|owner| !current.contains(owner));
    if is_changed {
        // The controller's RBAC role allows `update` on PVCs, but not `patch`.
        actions.push(owner_references_patch(claim, &owners).amend());
    }

    // A conflict lasts, so it is not reported again at every reconcile of a running pod.
    if has_conflict && (is_changed || pods::phase(pod) == "Pending") {
        let name = claim.metadata.name.as_deref().unwrap_or_default();
        let message = format!(
            "PersistentVolumeClaim {name} has a conflicting OwnerReference that acts as a manging controller, \
             the retention policy is ignored for this claim"
        );
        actions.push(EventToRecord::warning(set, "ConflictingController", message).into());
    }
    actions
}

fn is_owned_by_pod(claim: &PersistentVolumeClaim, pod_name: &str) -> bool {
    let owners = claim.metadata.owner_references.as_deref().unwrap_or_default();
    owners.iter().any(|owner| owner.api_version == "v1" && owner.kind == "Pod" && owner.name == pod_name)
}

/// Whether an ownerReference has the kind and name of `object`, whatever its UID.
fn refers_to<O: TypedResource>(owner: &OwnerReference, object: &O) -> bool {
    owner.api_version == O::api_version(&())
        && owner.kind == O::kind(&())
        && Some(&owner.name) == object.meta().name.as_ref()
}

/// Whether an ownerReference is to an earlier object with the kind and name of `object`.
fn refers_to_predecessor<O: TypedResource>(owner: &OwnerReference, object: &O) -> bool {
    refers_to(owner, object) && Some(&owner.uid) != object.meta().uid.as_ref()
}
