//! Plans a restore from the saved objects and the state of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;
use kube::api::DynamicObject;

use super::facts::ClusterFacts;
use super::kind::Kind;
use super::limits::Demands;
use super::order::{self, Step};
use super::ownership::{UidMap, is_unfinished};
use super::rename::Rename;
use super::sanitize::{caveat, is_blank_default_account, is_default_account, sanitize};
use super::selection::{Omission, omissions};
use super::source::{Source, SourceObject, remove_fields, set_field};
use super::volumes::{self, VolumePlan, VolumeState};

#[derive(Debug)]
pub(super) struct RestorePlan {
    /// The objects that are not omitted, by their index in the source.
    pub(super) objects: BTreeMap<usize, ObjectPlan>,
    pub(super) omitted: BTreeMap<usize, Omission>,
    pub(super) steps: Vec<Step>,
    /// The ResourceQuotas and LimitRanges that get their saved spec only at the end.
    pub(super) relaxed: BTreeSet<usize>,
    /// The UIDs of the objects and owners that already exist.
    pub(super) uids: UidMap,
    /// Remarks about the namespace as a whole.
    pub(super) notes: Vec<String>,
}

#[derive(Debug)]
pub(super) struct ObjectPlan {
    pub(super) action: Action,
    pub(super) manifest: DynamicObject,
    /// The object is not created if one of these has failed.
    pub(super) prerequisites: BTreeSet<usize>,
    pub(super) volume: Option<VolumePlan>,
    /// Remarks for the report, if the object is restored.
    pub(super) notes: Vec<String>,
    /// A failure for each owner that cannot be looked up. The object is restored without it.
    pub(super) owner_failures: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    /// An interrupted restore has created it, and the remaining steps follow.
    Resume,
    /// It exists, and is left alone.
    Keep,
    /// It cannot be restored, for this reason.
    Refuse(String),
}

pub(super) fn plan(source: &Source, target: &str, facts: &ClusterFacts) -> RestorePlan {
    let mut omitted = BTreeMap::new();
    let mut selected = Vec::new();
    for (index, omission) in omissions(source).into_iter().enumerate() {
        if let Some(omission) = omission {
            omitted.insert(index, omission);
        } else if is_left_to_live_controller(source, index, facts) {
            omitted.insert(index, Omission::Regenerated);
        } else {
            selected.push(index);
        }
    }

    let mut prerequisites = order::prerequisites(source, &selected);
    let demands = Demands::of(source);
    let mut relaxed = BTreeSet::new();
    let mut objects = BTreeMap::new();
    let mut uids = facts.external_owners.clone();
    for &index in &selected {
        let mut object = plan_object(source, index, target, facts);
        object.prerequisites = std::mem::take(&mut prerequisites[index]);
        if let Some(spec) = demands.relaxed_spec(&source.objects[index]) {
            set_field(&mut object.manifest.data, "", "spec", spec);
            relaxed.insert(index);
        }
        objects.insert(index, object);

        if let Some(live) = facts.live.get(&index)
            && live.deletion_timestamp.is_none()
            && let (Some(old), Some(new)) = (source.objects[index].object.uid(), live.uid.clone())
        {
            uids.insert(old, new);
        }
    }

    let rename = Rename { from: &source.name, to: target };
    let mut notes = Vec::new();
    for binding in facts.cluster_role_bindings.iter().filter(|binding| rename.is_subject_of(binding)) {
        let name = binding.name_any();
        notes.push(format!(
            "ClusterRoleBinding {name} names ServiceAccounts of {}, and not their copies",
            source.name
        ));
    }

    let steps = order::steps(source, &selected, &relaxed);
    RestorePlan { objects, omitted, steps, relaxed, uids, notes }
}

fn plan_object(source: &Source, index: usize, target: &str, facts: &ClusterFacts) -> ObjectPlan {
    let saved = &source.objects[index];
    let mut manifest = sanitize(saved, target);
    let mut action = action(saved, index, facts);
    let mut notes = Vec::from_iter(caveat(saved).map(str::to_owned));

    if target != source.name {
        let rename = Rename { from: &source.name, to: target };
        rename.apply(saved.kind, &mut manifest);
        notes.extend(rename.caveats(saved.kind, &manifest));
    }

    let mut owner_failures = Vec::new();
    for owner in saved.object.owner_references() {
        if let Some(cause) = facts.unknown_owners.get(&owner.uid) {
            owner_failures.push(format!(
                "lacks its owner {} {}, which cannot be looked up: {cause}",
                owner.kind, owner.name
            ));
        } else if source.find(owner).is_none() && !facts.external_owners.contains_key(&owner.uid) {
            notes.push(format!("has lost its owner {} {}, which does not exist", owner.kind, owner.name));
        }
    }

    let volume =
        if saved.kind == Kind::Claim { volumes::plan(source, saved, target, &facts.volumes) } else { None };
    if let Some(VolumePlan { volume, state }) = &volume {
        set_field(&mut manifest.data, "/spec", "volumeName", volume.as_str().into());
        if let VolumeState::Wrong(cause) = state {
            action = Action::Refuse(format!("its volume {volume} {cause}"));
        }
    } else if saved.kind == Kind::Claim {
        remove_fields(&mut manifest.data, "/spec", &["volumeName"]);
    }
    ObjectPlan { action, manifest, prerequisites: BTreeSet::new(), volume, notes, owner_failures }
}

fn action(saved: &SourceObject, index: usize, facts: &ClusterFacts) -> Action {
    if let Some(cause) = facts.unavailable.get(&saved.resource) {
        return Action::Refuse(cause.clone());
    }
    let Some(live) = facts.live.get(&index) else {
        return match &saved.unreadable {
            Some(cause) => Action::Refuse(format!(
                "cannot be read: {cause}. Repeat the restore with its keys, or once you have created it yourself"
            )),
            None => Action::Create,
        };
    };

    if live.deletion_timestamp.is_some() {
        return Action::Refuse(
            "one of this name is being deleted. Repeat the restore when it is gone".to_owned(),
        );
    }
    if is_unfinished(live) && saved.unreadable.is_none() {
        return Action::Resume;
    }

    // The cluster creates this account by itself. The executor fills it in if it is still blank.
    let has_settings = !is_blank_default_account(saved.kind, &saved.object);
    if is_default_account(saved.kind, &saved.object) && has_settings { Action::Create } else { Action::Keep }
}

/// Whether an object is a missing workload or revision of a controller that exists. That controller has moved on since
/// the backup, and an old ReplicaSet would start pods of an old version.
fn is_left_to_live_controller(source: &Source, mut index: usize, facts: &ClusterFacts) -> bool {
    // The bound ends a cycle of owners.
    for _ in 0..source.objects.len() {
        let saved = &source.objects[index];
        let is_workload = saved.kind.pod_spec().is_some() || saved.kind == Kind::ControllerRevision;
        if !is_workload || facts.live.contains_key(&index) {
            return false;
        }

        let Some(controller) = saved.controller().and_then(|owner| source.find(owner)) else { return false };
        if facts.live.get(&controller).is_some_and(|live| !is_unfinished(live)) {
            return true;
        }
        index = controller;
    }
    false
}
