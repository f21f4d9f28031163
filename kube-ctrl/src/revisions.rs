//! The versions that an owner's pod template has had, kept as ControllerRevisions.
//!
//! Versions are told apart by what their templates mean, not by their bytes: what another implementation has stored is recognized, and starts
//! no rollout.

use crate::claim::Claim;
use crate::deployment::{is_same, template_hash};
use crate::runner::{Action, Delete, Kind, Patch, Target, controller_reference, keep_of_template};
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;
use serde_json::{Value, json};
use std::sync::Arc;

/// The label by which pods, and revisions of a DaemonSet, name a version.
pub(crate) const VERSION: &str = "controller-revision-hash";
/// What of the owner's name goes into that of a revision.
const MAX_PREFIX: usize = 223;

/// An owner's versions.
#[derive(Debug)]
pub(crate) struct Revisions {
    /// Oldest first.
    all: Vec<Arc<ControllerRevision>>,
    newest: Arc<ControllerRevision>,
    /// What has to be written so that the newest one exists and is the newest.
    pub(crate) write: Option<Action>,
}

/// The name of a revision that has yet to be made, and its hash.
pub(crate) fn name<O: Kind>(
    owner: &O,
    template: &PodTemplateSpec,
    collisions: Option<i32>,
) -> (String, String) {
    let hash = template_hash(template, collisions.filter(|count| *count > 0));
    let owner = owner.meta().name.as_deref().unwrap_or_default();
    (format!("{}-{hash}", owner.get(..MAX_PREFIX).unwrap_or(owner)), hash)
}

/// The template that a revision holds.
pub(crate) fn template_of(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    let template = revision.data.given()?.0.get("spec")?.get("template")?;
    let mut decoded = serde_json::from_value(template.clone()).ok()?;
    keep_of_template(&mut decoded, &template["spec"].to_string());
    Some(decoded)
}

/// The word by which the pods of a DaemonSet name a revision.
pub(crate) fn version_of(revision: &ControllerRevision) -> Option<&str> {
    revision.metadata.labels.as_ref()?.get(VERSION).map(String::as_str)
}

/// Whether a revision holds this template.
pub(crate) fn holds(revision: &ControllerRevision, template: &PodTemplateSpec) -> bool {
    template_of(revision).is_some_and(|theirs| is_same(&theirs, template))
}

impl Revisions {
    /// The versions that the owner has; a new one where none holds its template. `hash_label` is the label that the new one's hash goes under.
    pub(crate) fn of<O: Kind>(
        owner: &O,
        claim: &Claim<ControllerRevision>,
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
        let same = all.iter().rposition(|revision| holds(revision, template));
        let others = all.iter().enumerate().filter(|(at, _)| Some(*at) != same);
        let next = others.map(|(_, revision)| revision.revision.value()).max().unwrap_or(0) + 1;
        let Some(same) = same.and_then(|at| all.get(at).cloned()) else {
            let new = new(owner, template, collisions, hash_label, next);
            let write = Some(Action::Create(new.clone().into(), None));
            return Self { all, newest: Arc::new(new), write };
        };
        let write = (same.revision.value() < next).then(|| renumber(&same, next));
        Self { all, newest: same, write }
    }

    /// The one that holds the owner's template.
    pub(crate) fn newest(&self) -> &Arc<ControllerRevision> {
        &self.newest
    }

    /// The one of that name.
    pub(crate) fn named(&self, name: &str) -> Option<&Arc<ControllerRevision>> {
        let all = self.all.iter().chain([&self.newest]);
        all.into_iter().find(|revision| revision.metadata.name.as_deref() == Some(name))
    }

    /// Those that hold the owner's template as well, and are one too many.
    pub(crate) fn doubles(&self) -> impl Iterator<Item = &Arc<ControllerRevision>> {
        let newest = template_of(&self.newest);
        let others = self.all.iter().filter(|revision| !Arc::ptr_eq(revision, &self.newest));
        others.filter(move |revision| newest.as_ref().is_some_and(|template| holds(revision, template)))
    }

    /// Deletes the oldest of those beyond the limit that nothing is `live` of.
    pub(crate) fn truncate(
        &self,
        limit: Option<i32>,
        live: impl Fn(&ControllerRevision) -> bool,
    ) -> Vec<Action> {
        let idle = |revision: &&Arc<ControllerRevision>| {
            !Arc::ptr_eq(revision, &self.newest)
                && revision.metadata.deletion_timestamp.is_none()
                && !live(revision)
        };
        let idle: Vec<_> = self.all.iter().filter(idle).collect();
        let surplus = idle.len().saturating_sub(usize::try_from(limit.unwrap_or(10)).unwrap_or(usize::MAX));
        idle.into_iter().take(surplus).map(|revision| delete(revision)).collect()
    }
}

/// Deletes a revision.
pub(crate) fn delete(revision: &ControllerRevision) -> Action {
    Action::from(Delete::of(Target::of(revision)))
}

fn renumber(revision: &ControllerRevision, number: i64) -> Action {
    let body = json!({"revision": number});
    Action::from(Patch { target: Target::of(revision), subresource: None, body })
}

fn new<O: Kind>(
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
    // So that whoever applies it as a patch, as `kubectl rollout undo` does, gets this template and nothing of the one before.
    if let Value::Object(fields) = &mut content {
        fields.insert("$patch".into(), "replace".into());
    }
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

/// Another revision has the name that the next one should get: the next hash takes one more collision into account.
pub(crate) fn collision<O: Kind>(
    owner: &O,
    namesake: Option<&Arc<ControllerRevision>>,
    template: &PodTemplateSpec,
    collisions: Option<i32>,
) -> Option<Action> {
    let uid = owner.meta().uid.as_ref();
    let ours = |revision: &ControllerRevision| {
        crate::runner::controller_of(revision).map(|owner| &owner.uid) == uid && holds(revision, template)
    };
    namesake.filter(|namesake| !ours(namesake))?;
    let body = json!({"status": {"collisionCount": collisions.unwrap_or(0) + 1}});
    Some(Patch { target: Target::of(owner), subresource: Some("status"), body }.amend())
}
