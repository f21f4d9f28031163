//! The revision history of a workload's pod template, stored as ControllerRevisions.
//!
//! Revisions are compared semantically, not byte by byte, so a revision stored by another implementation is
//! recognized and triggers no rollout.

mod defaults;

use crate::error::Error;
use crate::runner::{
    Action, Change, Delete, Informer, Key, Patch, Target, TypedResource, controller_of, controller_reference,
    preserve_in_template,
};
use crate::workloads::claim::{self, ClaimedObjects};
use crate::workloads::pod_template::{self, is_same_template};
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;
use serde_json::{Value, json};
use std::sync::Arc;

/// The label that identifies a revision on pods, and on the ControllerRevisions of a DaemonSet.
pub(crate) const REVISION_HASH_LABEL: &str = "controller-revision-hash";
/// The maximum length of the owner's name as the prefix of a ControllerRevision's name.
const MAX_NAME_PREFIX_LEN: usize = 223;

/// The ControllerRevisions of one workload.
#[derive(Debug)]
pub(crate) struct ControllerRevisionHistory {
    /// The existing revisions, oldest first.
    all: Vec<Arc<ControllerRevision>>,
    newest: Arc<ControllerRevision>,
    /// The action that creates the newest revision or gives it the highest revision number, if one is needed.
    pub(crate) write: Option<Action>,
}

/// Returns the name and the template hash for a new ControllerRevision.
pub(crate) fn name<O: TypedResource>(
    owner: &O,
    template: &PodTemplateSpec,
    collisions: Option<i32>,
) -> (String, String) {
    let hash = pod_template::hash(template, collisions.filter(|count| *count > 0));
    let owner = owner.meta().name.as_deref().unwrap_or_default();
    (format!("{}-{hash}", owner.get(..MAX_NAME_PREFIX_LEN).unwrap_or(owner)), hash)
}

/// Decodes the pod template stored in a ControllerRevision.
pub(crate) fn template_of(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    let template = revision.data.given()?.0.get("spec")?.get("template")?;
    let mut decoded = kube_ctrl_json::from_value(template).ok()?;
    preserve_in_template(&mut decoded, &template["spec"].to_string());
    Some(decoded)
}

/// Returns the hash by which DaemonSet pods refer to a revision: its label, or else its name.
pub(crate) fn revision_hash(revision: &ControllerRevision) -> Option<&str> {
    let label = revision.metadata.labels.as_ref().and_then(|labels| labels.get(REVISION_HASH_LABEL));
    label.or(revision.metadata.name.as_ref()).map(String::as_str)
}

/// Whether a ControllerRevision stores a pod template equal to `template`.
pub(crate) fn matches_template(revision: &ControllerRevision, template: &PodTemplateSpec) -> bool {
    template_of(revision).is_some_and(|theirs| is_same_template(&theirs, template))
}

impl ControllerRevisionHistory {
    /// Builds the owner's history, adding a revision if none matches `template`. `hash_label` is the label
    /// key for the new revision's hash.
    pub(crate) fn new<O: TypedResource>(
        owner: &O,
        claim: &ClaimedObjects<ControllerRevision>,
        template: &PodTemplateSpec,
        collisions: Option<i32>,
        hash_label: &str,
    ) -> Self {
        let mut all = claim.members();
        let age = |revision: &Arc<ControllerRevision>| {
            let created = revision.metadata.creation_timestamp.as_ref().map(|time| time.0);
            (revision.revision, created, revision.metadata.name.clone())
        };
        all.sort_by_key(age);

        let same = all.iter().rposition(|revision| matches_template(revision, template)).or_else(|| {
            let latest = template_of(all.last()?)?;
            defaults::lacks_only_defaults(&latest, template).then(|| all.len() - 1)
        });
        let others = all.iter().enumerate().filter(|(at, _)| Some(*at) != same);
        let next = others.map(|(_, revision)| revision.revision.value()).max().unwrap_or(0) + 1;
        let Some(same) = same.and_then(|at| all.get(at).cloned()) else {
            let new = new_revision(owner, template, collisions, hash_label, next);
            let write = Some(Action::Create(new.clone().into(), None));
            return Self { all, newest: Arc::new(new), write };
        };
        let write = (same.revision.value() < next).then(|| renumber(&same, next));
        Self { all, newest: same, write }
    }

    /// Returns the revision that matches the owner's current pod template.
    pub(crate) fn newest(&self) -> &Arc<ControllerRevision> {
        &self.newest
    }

    /// Looks up a revision by name.
    pub(crate) fn by_name(&self, name: &str) -> Option<&Arc<ControllerRevision>> {
        let all = self.all.iter().chain([&self.newest]);
        all.into_iter().find(|revision| revision.metadata.name.as_deref() == Some(name))
    }

    /// Returns the redundant revisions that store the same pod template as the newest revision.
    pub(crate) fn duplicates(&self) -> impl Iterator<Item = &Arc<ControllerRevision>> {
        let newest = template_of(&self.newest);
        self.old().filter(move |revision| {
            newest.as_ref().is_some_and(|template| matches_template(revision, template))
        })
    }

    /// Returns all revisions but the newest, oldest first.
    pub(crate) fn old(&self) -> impl Iterator<Item = &Arc<ControllerRevision>> {
        self.all.iter().filter(|revision| !Arc::ptr_eq(revision, &self.newest))
    }

    /// Recreates the newest revision if `error` is the refusal to renumber it.
    ///
    /// Up to 0.1.1, revisions were written without Go's JSON escapes. Upstream's API server adds them during any
    /// patch, and then rejects its own change to the immutable `data`. An interruption loses nothing, since the
    /// owner holds the same template.
    pub(crate) fn recreate_if_unpatchable(&self, error: &Error) -> Option<Action> {
        let (Some(Action::Patch(patch)), Error::Rejected(status)) = (&self.write, error) else { return None };
        let details = status.details.as_ref().filter(|details| details.name == patch.target.key.name)?;
        details.causes.iter().find(|cause| cause.field == "data")?;

        let mut copy = self.newest.as_ref().clone();
        copy.metadata.uid = None;
        copy.metadata.resource_version = None;
        Some(Action::InOrder(vec![delete(&self.newest), Action::Create(copy.into(), None)]))
    }

    /// Returns deletions for the oldest revisions beyond the history limit, skipping revisions for which
    /// `live` is true.
    pub(crate) fn truncate(
        &self,
        limit: Option<i32>,
        live: impl Fn(&ControllerRevision) -> bool,
    ) -> Vec<Action> {
        let idle = |revision: &&Arc<ControllerRevision>| {
            revision.metadata.deletion_timestamp.is_none() && !live(revision)
        };
        let idle: Vec<_> = self.old().filter(idle).collect();
        let surplus = idle.len().saturating_sub(usize::try_from(limit.unwrap_or(10)).unwrap_or(usize::MAX));
        idle.into_iter().take(surplus).map(|revision| delete(revision)).collect()
    }
}

/// Returns the action that deletes a ControllerRevision.
pub(crate) fn delete(revision: &ControllerRevision) -> Action {
    Action::from(Delete::of(Target::of(revision)))
}

fn renumber(revision: &ControllerRevision, number: i64) -> Action {
    let body = json!({"revision": number});
    Action::from(Patch { target: Target::of(revision), subresource: None, body })
}

fn new_revision<O: TypedResource>(
    owner: &O,
    template: &PodTemplateSpec,
    collisions: Option<i32>,
    hash_label: &str,
    revision: i64,
) -> ControllerRevision {
    let (name, hash) = name(owner, template, collisions);
    let mut labels = template.metadata.as_ref().and_then(|meta| meta.labels.clone()).unwrap_or_default();
    labels.insert(hash_label.to_owned(), hash);
    let mut content = serde_json::to_value(template).unwrap_or_default();
    // `kubectl rollout undo` applies a ControllerRevision's data as a patch, which must replace the previous
    // pod template instead of merging with it.
    if let Value::Object(fields) = &mut content {
        fields.insert("$patch".into(), "replace".into());
    }
    // Upstream compares revisions byte by byte, and sorts their keys.
    content.sort_all_objects();

    let metadata = ObjectMeta {
        name: Some(name),
        namespace: owner.meta().namespace.clone(),
        labels: Some(labels),
        annotations: owner.meta().annotations.clone(),
        owner_references: Some(vec![controller_reference(owner)]),
        ..ObjectMeta::default()
    };
    ControllerRevision {
        metadata,
        data: Field::of(RawExtension(json!({"spec": {"template": content}}))),
        revision: Field::of(revision),
    }
}

/// Returns an update that increments `status.collisionCount` if an unrelated revision has the next revision's
/// name. The count feeds into the next hash.
pub(crate) fn bump_collision_count<O: TypedResource>(
    owner: &O,
    conflicting: Option<&Arc<ControllerRevision>>,
    template: &PodTemplateSpec,
    collisions: Option<i32>,
) -> Option<Action> {
    let uid = owner.meta().uid.as_ref();
    let ours = |revision: &ControllerRevision| {
        crate::runner::controller_of(revision).map(|owner| &owner.uid) == uid
            && matches_template(revision, template)
    };
    conflicting.filter(|conflicting| !ours(conflicting))?;
    let body = json!({"status": {"collisionCount": collisions.unwrap_or(0) + 1}});
    Some(Patch { target: Target::of(owner), subresource: Some("status"), body }.amend())
}

/// Returns the owners to enqueue for a changed ControllerRevision. A new revision with a controller
/// ownerReference is ignored, since the controller created it.
pub(crate) fn owners_of_revision<O: claim::WorkloadWithSelector>(
    owners: &Informer<O>,
    change: &Change<ControllerRevision>,
) -> Vec<Key> {
    let new = change.old.is_none()
        && change.new.as_ref().is_some_and(|revision| controller_of(revision.as_ref()).is_some());
    if new { Vec::new() } else { claim::affected_owners(owners, change) }
}
