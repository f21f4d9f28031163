//! Creates the PVCs of StatefulSet pods from `volumeClaimTemplates`, and applies the PVC retention policy.

use super::{StatefulSetReconcileInput, events, member};
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, EventToRecord, TypedResource, controller_of, controller_reference};
use crate::workloads::claim::owner_references_patch;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;

/// Returns the name of the PVC for a claim template and a pod ordinal.
pub(super) fn name(set: &StatefulSet, template: &PersistentVolumeClaim, ordinal: i32) -> String {
    format!("{}-{}", template.metadata.name.as_deref().unwrap_or_default(), member::name(set, ordinal))
}

fn templates(set: &StatefulSet) -> impl Iterator<Item = &PersistentVolumeClaim> {
    set.spec.given().into_iter().flat_map(|spec| spec.volume_claim_templates.iter().flatten())
}

/// Returns a pod's volumes: one per claim template, plus the pod template's volumes that no claim overrides
/// by name.
pub(super) fn volumes(set: &StatefulSet, ordinal: i32, others: Option<Vec<Volume>>) -> Option<Vec<Volume>> {
    let claimed = templates(set).map(|template| Volume {
        name: template.metadata.name.clone().unwrap_or_default(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: name(set, template, ordinal),
            read_only: None,
        }),
        ..Volume::default()
    });
    let mut volumes: Vec<Volume> = claimed.collect();
    let others = others.into_iter().flatten();
    let free: Vec<Volume> = others.filter(|other| volumes.iter().all(|own| own.name != other.name)).collect();
    volumes.extend(free);
    Some(volumes).filter(|volumes| !volumes.is_empty())
}

/// Returns whether the retention policy deletes PVCs `whenDeleted` and `whenScaled`.
fn retention_policy(spec: &StatefulSetSpec) -> (bool, bool) {
    let policy = spec.persistent_volume_claim_retention_policy.as_ref();
    let deletes = |when: Option<&String>| when.is_some_and(|when| when == "Delete");
    (
        deletes(policy.and_then(|policy| policy.when_deleted.as_ref())),
        deletes(policy.and_then(|policy| policy.when_scaled.as_ref())),
    )
}

pub(crate) fn new_claim(
    set: &StatefulSet,
    template: &PersistentVolumeClaim,
    ordinal: i32,
) -> PersistentVolumeClaim {
    let spec = set.spec.given();
    let selected = spec.and_then(|spec| spec.selector.match_labels.clone()).unwrap_or_default();
    let mut labels = template.metadata.labels.clone().unwrap_or_default();
    labels.extend(selected);

    let mut owner_references = template.metadata.owner_references.clone();
    if spec.is_some_and(|spec| retention_policy(spec).0) && controller_of(template).is_none() {
        owner_references.get_or_insert_default().push(controller_reference(set));
    }

    let metadata = ObjectMeta {
        name: Some(name(set, template, ordinal)),
        namespace: set.metadata.namespace.clone(),
        labels: Some(labels).filter(|labels| !labels.is_empty()),
        annotations: template.metadata.annotations.clone(),
        finalizers: template.metadata.finalizers.clone(),
        owner_references,
        ..ObjectMeta::default()
    };
    PersistentVolumeClaim { metadata, spec: template.spec.clone(), status: None }
}

/// Returns the actions that create the missing PVCs for an ordinal. The error explains why the pod cannot be
/// created yet.
pub(super) fn create_missing(view: &StatefulSetReconcileInput, ordinal: i32) -> Result<Vec<Action>, String> {
    let set = view.set.as_ref();
    let pod = member::name(&view.set, ordinal);
    let mut actions = Vec::new();
    for template in templates(set) {
        let name = name(set, template, ordinal);
        match view.claims.get(&name) {
            Some(existing) if existing.metadata.deletion_timestamp.is_some() => {
                return Err(format!("pvc {name} is being deleted"));
            }
            Some(_) => {}
            None => {
                let (announce, done) = events::claim(set, &name, &pod);
                let create =
                    Action::Create(new_claim(set, template, ordinal).into(), Some(Box::new(announce)));
                actions.extend([create, done]);
            }
        }
    }
    Ok(actions)
}

fn refers_to<O: TypedResource>(owner: &OwnerReference, object: &O) -> bool {
    owner.api_version == O::api_version(&())
        && owner.kind == O::kind(&())
        && Some(&owner.name) == object.meta().name.as_ref()
}

/// Whether a PVC is still owned by an earlier pod of the same name, and will be garbage collected with that pod.
pub(super) fn is_stale(view: &StatefulSetReconcileInput, ordinal: i32) -> bool {
    let scaled = view.set.spec.given().is_some_and(|spec| retention_policy(spec).1);
    let name_of_pod = member::name(&view.set, ordinal);
    let is_owned_by_pod = |claim: &PersistentVolumeClaim| {
        let mut owners = claim.metadata.owner_references.iter().flatten();
        owners.any(|owner| owner.kind == "Pod" && owner.api_version == "v1" && owner.name == name_of_pod)
    };
    let names = templates(&view.set).map(|template| name(&view.set, template, ordinal));
    scaled && names.filter_map(|name| view.claims.get(&name)).any(|claim| is_owned_by_pod(claim))
}

/// Updates the ownerReferences of a pod's PVCs for the retention policy: the owner is the StatefulSet, or the
/// pod if it is being scaled down.
pub(super) fn update_owner_refs(view: &StatefulSetReconcileInput, pod: &Pod, ordinal: i32) -> Vec<Action> {
    let set = view.set.as_ref();
    let names = templates(set).map(|template| name(set, template, ordinal));
    let existing = names.filter_map(|name| view.claims.get(&name));
    existing.flat_map(|claim| update_claim_owner_refs(set, pod, ordinal, claim)).collect()
}

fn update_claim_owner_refs(
    set: &StatefulSet,
    pod: &Pod,
    ordinal: i32,
    claim: &PersistentVolumeClaim,
) -> Vec<Action> {
    let Some(spec) = set.spec.given() else { return Vec::new() };
    let current = claim.metadata.owner_references.clone().unwrap_or_default();
    let stale = |owner: &OwnerReference| {
        (refers_to(owner, set) && Some(&owner.uid) != set.metadata.uid.as_ref())
            || (refers_to(owner, pod) && Some(&owner.uid) != pod.metadata.uid.as_ref())
    };
    // The PVC's owner no longer exists, so the garbage collector will delete the PVC.
    if current.iter().any(stale) {
        return Vec::new();
    }
    let (deleted, scaled) = retention_policy(spec);
    let mut owners: Vec<_> =
        current.iter().filter(|owner| !refers_to(owner, set) && !refers_to(owner, pod)).cloned().collect();
    let foreign = (deleted || scaled) && owners.iter().any(|owner| owner.controller == Some(true));
    let condemned = !member::ordinal_range(spec).contains(&ordinal);
    if scaled && condemned && !foreign {
        owners.push(controller_reference(pod));
    } else if deleted && !foreign {
        owners.push(controller_reference(set));
    }

    let mut actions = Vec::new();
    let is_changed = owners.len() != current.len() || owners.iter().any(|owner| !current.contains(owner));
    if is_changed {
        // The controller's RBAC role allows `update` on PVCs, but not `patch`.
        actions.push(owner_references_patch(claim, &owners).amend());
    }
    if foreign && (is_changed || pods::phase(pod) == "Pending") {
        let name = claim.metadata.name.as_deref().unwrap_or_default();
        let message = format!(
            "PersistentVolumeClaim {name} has a conflicting OwnerReference that acts as a manging controller, the retention policy is ignored for this claim"
        );
        actions.push(EventToRecord::warning(set, "ConflictingController", message).into());
    }
    actions
}
