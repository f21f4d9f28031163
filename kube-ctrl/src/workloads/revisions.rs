//! The revision history of a workload's pod template, stored as ControllerRevisions.
//!
//! Revisions are compared semantically, not byte by byte, so a revision stored by another implementation is
//! recognized and triggers no rollout.

mod defaults;

use crate::error::Error;
use crate::objects::pods::Pod;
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
/// The default of `revisionHistoryLimit`.
const DEFAULT_HISTORY_LIMIT: i32 = 10;

/// The ControllerRevisions of one workload.
#[derive(Debug)]
pub(crate) struct ControllerRevisionHistory {
    /// The existing revisions, oldest first.
    all: Vec<Arc<ControllerRevision>>,
    /// The revision of the current pod template, which may not exist yet.
    newest: Arc<ControllerRevision>,
    /// The action that creates the newest revision or gives it the highest revision number, if one is needed.
    pub(crate) write: Option<Action>,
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
        all.sort_by_key(|revision| {
            let created = revision.metadata.creation_timestamp.as_ref().map(|time| time.0);
            (revision.revision, created, revision.metadata.name.clone())
        });

        let matching = position_of_template(&all, template);
        let highest_other_number = all
            .iter()
            .enumerate()
            .filter(|(index, _)| Some(*index) != matching)
            .map(|(_, revision)| revision.revision.value())
            .max();
        let next_number = highest_other_number.unwrap_or(0) + 1;

        let Some(matching) = matching else {
            let revision = new_revision(owner, template, collisions, hash_label, next_number);
            let create = Action::Create(revision.clone().into(), None);
            return Self { all, newest: Arc::new(revision), write: Some(create) };
        };

        // A rollback reuses the earlier revision, and moves it to the end of the history.
        let newest = all[matching].clone();
        let write =
            if newest.revision.value() < next_number { Some(renumber(&newest, next_number)) } else { None };
        Self { all, newest, write }
    }

    /// Returns the revision that matches the owner's current pod template.
    pub(crate) fn newest(&self) -> &Arc<ControllerRevision> {
        &self.newest
    }

    /// Looks up a revision by name.
    pub(crate) fn by_name(&self, name: &str) -> Option<&Arc<ControllerRevision>> {
        self.all.iter().chain([&self.newest]).find(|revision| revision.metadata.name.as_deref() == Some(name))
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
        let Some(Action::Patch(patch)) = &self.write else { return None };
        let Error::Rejected(status) = error else { return None };
        let details = status.details.as_ref()?;

        let is_about_revision = details.name == patch.target.key.name;
        let is_about_data = details.causes.iter().any(|cause| cause.field == "data");
        if !is_about_revision || !is_about_data {
            return None;
        }
        tracing::debug!(revision = %patch.target.key, "recreating a ControllerRevision that cannot be patched");

        let mut copy = self.newest.as_ref().clone();
        copy.metadata.uid = None;
        copy.metadata.resource_version = None;
        Some(Action::InOrder(vec![delete(&self.newest), Action::Create(copy.into(), None)]))
    }

    /// Returns deletions for the oldest unused revisions beyond the history limit.
    pub(crate) fn truncate(
        &self,
        limit: Option<i32>,
        is_in_use: impl Fn(&ControllerRevision) -> bool,
    ) -> Vec<Action> {
        let unused: Vec<_> = self
            .old()
            .filter(|revision| revision.metadata.deletion_timestamp.is_none() && !is_in_use(revision))
            .collect();

        let limit = usize::try_from(limit.unwrap_or(DEFAULT_HISTORY_LIMIT)).unwrap_or(usize::MAX);
        let surplus = unused.len().saturating_sub(limit);
        unused.into_iter().take(surplus).map(|revision| delete(revision)).collect()
    }
}

/// The name of a new ControllerRevision.
#[derive(Debug)]
pub(crate) struct RevisionName {
    pub(crate) name: String,
    /// The hash of the pod template, with which the name ends.
    pub(crate) hash: String,
}

impl RevisionName {
    /// Derives the name from the owner's name, its pod template and its `status.collisionCount`.
    pub(crate) fn new<O: TypedResource>(
        owner: &O,
        template: &PodTemplateSpec,
        collisions: Option<i32>,
    ) -> Self {
        // A StatefulSet's count is absent until its first status update, and then 0. That must not change the name.
        let hash = pod_template::hash(template, collisions.filter(|count| *count > 0));

        let owner_name = owner.meta().name.as_deref().unwrap_or_default();
        let prefix = owner_name.get(..MAX_NAME_PREFIX_LEN).unwrap_or(owner_name);
        Self { name: format!("{prefix}-{hash}"), hash }
    }
}

/// Decodes the pod template stored in a ControllerRevision.
pub(crate) fn template_of(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    let template = revision.data.given()?.0.get("spec")?.get("template")?;
    // `data` may hold any JSON. A revision that does not decode matches no template.
    let mut decoded = kube_ctrl_json::from_value(template).ok()?;
    preserve_in_template(&mut decoded, &template["spec"].to_string());
    Some(decoded)
}

/// Returns the hash by which DaemonSet pods refer to a revision: its label, or else its name.
pub(crate) fn revision_hash(revision: &ControllerRevision) -> Option<&str> {
    let label = revision.metadata.labels.as_ref().and_then(|labels| labels.get(REVISION_HASH_LABEL));
    label.or(revision.metadata.name.as_ref()).map(String::as_str)
}

/// Returns a pod's `controller-revision-hash` label. It holds the revision's hash on a DaemonSet's pod, and the
/// revision's name on a StatefulSet's.
pub(crate) fn pod_revision(pod: &Pod) -> Option<&str> {
    pod.metadata.labels.as_ref()?.get(REVISION_HASH_LABEL).map(String::as_str)
}

/// Returns the action that deletes a ControllerRevision.
pub(crate) fn delete(revision: &ControllerRevision) -> Action {
    Action::from(Delete::of(Target::of(revision)))
}

/// Returns an update that increments `status.collisionCount` if an unrelated revision has the next revision's
/// name. The count feeds into the next hash.
pub(crate) fn bump_collision_count<O: TypedResource>(
    owner: &O,
    same_name_revision: Option<&Arc<ControllerRevision>>,
    template: &PodTemplateSpec,
    collisions: Option<i32>,
) -> Option<Action> {
    let existing = same_name_revision?.as_ref();
    let controller_uid = controller_of(existing).map(|controller| &controller.uid);
    if controller_uid == owner.meta().uid.as_ref() && matches_template(existing, template) {
        return None;
    }
    tracing::debug!(revision = %Key::of(existing), "ControllerRevision name is taken, incrementing collisionCount");

    let body = json!({"status": {"collisionCount": collisions.unwrap_or(0) + 1}});
    Some(Patch { target: Target::of(owner), subresource: Some("status"), body }.amend())
}

/// Returns the owners to enqueue for a changed ControllerRevision.
pub(crate) fn owners_of_revision<O: claim::WorkloadWithSelector>(
    owners: &Informer<O>,
    change: &Change<ControllerRevision>,
) -> Vec<Key> {
    // A new revision that has a controller was created by that controller, which need not react to it.
    if change.old.is_none()
        && let Some(revision) = change.new.as_deref()
        && controller_of(revision).is_some()
    {
        return Vec::new();
    }
    claim::affected_owners(owners, change)
}

/// Whether a ControllerRevision stores a pod template equal to `template`.
fn matches_template(revision: &ControllerRevision, template: &PodTemplateSpec) -> bool {
    template_of(revision).is_some_and(|stored| is_same_template(&stored, template))
}

/// Returns the position of the last revision that stores `template`.
fn position_of_template(revisions: &[Arc<ControllerRevision>], template: &PodTemplateSpec) -> Option<usize> {
    if let Some(position) = revisions.iter().rposition(|revision| matches_template(revision, template)) {
        return Some(position);
    }

    // A default that a newer API server adds to the workload must not start a rollout.
    let latest = template_of(revisions.last()?)?;
    if defaults::lacks_only_defaults(&latest, template) { Some(revisions.len() - 1) } else { None }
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
    number: i64,
) -> ControllerRevision {
    // The revision gets the template's labels, so that the owner's selector matches it.
    let RevisionName { name, hash } = RevisionName::new(owner, template, collisions);
    let mut labels = template.metadata.as_ref().and_then(|meta| meta.labels.clone()).unwrap_or_default();
    labels.insert(hash_label.to_owned(), hash);

    // `kubectl rollout undo` applies a ControllerRevision's data as a patch, which must replace the previous
    // pod template instead of merging with it.
    let mut content = serde_json::to_value(template).unwrap_or_default();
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
        revision: Field::of(number),
    }
}
