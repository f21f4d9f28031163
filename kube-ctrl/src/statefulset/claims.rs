//! The volume claims of a set's pods: made from templates, and kept or deleted as the set's policy says.

use super::{View, events, member};
use crate::claim::owners_patch;
use crate::pods::Pod;
use crate::runner::{Action, Kind, Note, controller_reference};
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;

/// The name of a pod's claim.
pub(super) fn name(set: &StatefulSet, template: &PersistentVolumeClaim, ordinal: i32) -> String {
    format!("{}-{}", template.metadata.name.as_deref().unwrap_or_default(), member::name(set, ordinal))
}

fn templates(set: &StatefulSet) -> impl Iterator<Item = &PersistentVolumeClaim> {
    set.spec.given().into_iter().flat_map(|spec| spec.volume_claim_templates.iter().flatten())
}

/// A pod's volumes: those of its claims, and those of its template that no claim takes the place of.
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

/// Whether claims go with the set, and with a pod that it has no place for any more.
fn policy(spec: &StatefulSetSpec) -> (bool, bool) {
    let policy = spec.persistent_volume_claim_retention_policy.as_ref();
    let deletes = |when: Option<&String>| when.is_some_and(|when| when == "Delete");
    (
        deletes(policy.and_then(|policy| policy.when_deleted.as_ref())),
        deletes(policy.and_then(|policy| policy.when_scaled.as_ref())),
    )
}

fn make(set: &StatefulSet, template: &PersistentVolumeClaim, ordinal: i32) -> PersistentVolumeClaim {
    let spec = set.spec.given();
    let selected = spec.and_then(|spec| spec.selector.match_labels.clone()).unwrap_or_default();
    let mut labels = template.metadata.labels.clone().unwrap_or_default();
    labels.extend(selected);
    let follows = spec.is_some_and(|spec| policy(spec).0);
    let metadata = ObjectMeta {
        name: Some(name(set, template, ordinal)),
        namespace: set.metadata.namespace.clone(),
        labels: Some(labels).filter(|labels| !labels.is_empty()),
        annotations: template.metadata.annotations.clone(),
        owner_references: follows.then(|| vec![controller_reference(set)]),
        ..ObjectMeta::default()
    };
    PersistentVolumeClaim { metadata, spec: template.spec.clone(), status: None }
}

/// Makes the claims that the pod of an ordinal lacks. The error says why the pod has to wait.
pub(super) fn missing(view: &View, ordinal: i32) -> Result<Vec<Action>, String> {
    let (set, pod) = (view.set.as_ref(), member::name(&view.set, ordinal));
    let mut actions = Vec::new();
    for template in templates(set) {
        let name = name(set, template, ordinal);
        match view.claims.get(&name) {
            Some(known) if known.metadata.deletion_timestamp.is_some() => {
                return Err(format!("pvc {name} is being deleted"));
            }
            Some(_) => {}
            None => {
                let (announce, done) = events::claim(set, &name, &pod);
                let create = Action::Create(make(set, template, ordinal).into(), Some(Box::new(announce)));
                actions.extend([create, done]);
            }
        }
    }
    Ok(actions)
}

fn is<O: Kind>(owner: &OwnerReference, object: &O) -> bool {
    owner.api_version == O::api_version(&())
        && owner.kind == O::kind(&())
        && Some(&owner.name) == object.meta().name.as_ref()
}

/// Whether a claim is still tied to an earlier pod of the same name, with which it will go.
pub(super) fn is_stale(view: &View, ordinal: i32) -> bool {
    let scaled = view.set.spec.given().is_some_and(|spec| policy(spec).1);
    let name_of_pod = member::name(&view.set, ordinal);
    let tied = |claim: &PersistentVolumeClaim| {
        let mut owners = claim.metadata.owner_references.iter().flatten();
        owners.any(|owner| owner.kind == "Pod" && owner.api_version == "v1" && owner.name == name_of_pod)
    };
    let names = templates(&view.set).map(|template| name(&view.set, template, ordinal));
    scaled && names.filter_map(|name| view.claims.get(&name)).any(|claim| tied(claim))
}

/// Ties the claims of a pod to what they are to go with: the set, or the pod if the set has no place for it.
pub(super) fn tie(view: &View, pod: &Pod, ordinal: i32) -> Vec<Action> {
    let set = view.set.as_ref();
    let names = templates(set).map(|template| name(set, template, ordinal));
    let known = names.filter_map(|name| view.claims.get(&name));
    known.flat_map(|claim| tie_one(set, pod, ordinal, claim)).collect()
}

fn tie_one(set: &StatefulSet, pod: &Pod, ordinal: i32, claim: &PersistentVolumeClaim) -> Vec<Action> {
    let Some(spec) = set.spec.given() else { return Vec::new() };
    let known = claim.metadata.owner_references.clone().unwrap_or_default();
    let stale = |owner: &OwnerReference| {
        (is(owner, set) && Some(&owner.uid) != set.metadata.uid.as_ref())
            || (is(owner, pod) && Some(&owner.uid) != pod.metadata.uid.as_ref())
    };
    // Of an owner that is gone, the claim goes too: the garbage collector sees to it.
    if known.iter().any(stale) {
        return Vec::new();
    }
    let (deleted, scaled) = policy(spec);
    let mut owners: Vec<_> =
        known.iter().filter(|owner| !is(owner, set) && !is(owner, pod)).cloned().collect();
    let foreign = (deleted || scaled) && owners.iter().any(|owner| owner.controller == Some(true));
    let gone = !member::range(spec).contains(&ordinal);
    if scaled && gone && !foreign {
        owners.push(controller_reference(pod));
    } else if deleted && !foreign {
        owners.push(controller_reference(set));
    }
    if owners == known {
        return Vec::new();
    }
    // The controller's role may update claims, but not patch them.
    let mut actions = vec![owners_patch(claim, &owners).amend()];
    if foreign {
        let name = claim.metadata.name.as_deref().unwrap_or_default();
        let message = format!(
            "PersistentVolumeClaim {name} has a conflicting OwnerReference that acts as a manging controller, the retention policy is ignored for this claim"
        );
        actions.push(Note::warning(set, "ConflictingController", message).into());
    }
    actions
}
