//! Adopts and releases an owner's dependents by label selector, like upstream's `ControllerRefManager`.
//!
//! An owner controls the objects whose controller ownerReference has its UID. It adopts an orphan that matches its
//! selector, and releases a dependent that has stopped matching. [`ClaimedObjects`] makes that decision for one owner,
//! and [`affected_owners`] finds the owners for which a changed object may alter it.

use crate::error::{Error, Result};
use crate::objects::label_index::{self, BY_SELECTOR, Labels, selector_matches};
use crate::runner::{
    Action, Change, Informer, Informers, Key, Patch, Target, TypedResource, controller_of,
    controller_reference, is_live,
};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use kube_ctrl_informer::Field;
use std::borrow::Cow;
use std::sync::Arc;

/// The name of the index of objects by their controller ownerReference.
pub(crate) const BY_CONTROLLER: &str = "controller";

/// An owner's candidate dependents, split into those it owns, adopts and releases.
#[derive(Clone, Debug)]
pub(crate) struct ClaimedObjects<K> {
    /// Objects that the owner controls and that match its selector.
    pub(crate) owned: Vec<Arc<K>>,
    /// Orphans that match the owner's selector.
    pub(crate) adopt: Vec<Arc<K>>,
    /// Objects that the owner controls but that no longer match its selector.
    pub(crate) release: Vec<Arc<K>>,
}

impl<K: TypedResource> ClaimedObjects<K> {
    /// Classifies the owner's dependents and the orphans in its namespace that pass `filter`. The informer
    /// must have the [`BY_CONTROLLER`] index.
    pub(crate) async fn new<O: WorkloadWithSelector>(
        informers: &Informers,
        owner: &O,
        objects: &Informer<K>,
        filter: impl Fn(&K) -> bool,
    ) -> Result<Self> {
        let meta = owner.meta();
        let mut candidates = objects.by_index(BY_CONTROLLER, meta.uid.as_deref().unwrap_or_default());

        // A matching orphan has every label in `matchLabels`, so it is enough to look up the rarest one.
        let labels = owner.selector().and_then(|selector| selector.match_labels.clone());
        candidates.extend(objects.by_rarest(BY_CONTROLLER, &orphan_index_keys(meta, labels.as_ref())));
        candidates.retain(|object| filter(object));

        // The cache may not show yet that the owner was deleted, and the deletion may have orphaned the dependents
        // on purpose. They must be neither adopted nor replaced.
        let claim = Self::classify(owner, candidates);
        if !claim.adopt.is_empty() && !is_live(informers, owner).await? {
            return Err(Error::Pending(format!("{} {} was deleted", O::kind(&()), Key::of(owner))));
        }
        Ok(claim)
    }

    /// Wraps objects that are all owned already.
    pub(crate) fn all_owned(owned: Vec<Arc<K>>) -> Self {
        Self { owned, adopt: Vec::new(), release: Vec::new() }
    }

    /// Returns the objects that the owner controls once the adoptions and releases are done.
    pub(crate) fn members(&self) -> Vec<Arc<K>> {
        self.owned.iter().chain(&self.adopt).cloned().collect()
    }

    /// Returns the ownerReference patches that adopt and release objects.
    pub(crate) fn actions<O: TypedResource>(&self, owner: &O) -> Vec<Action> {
        self.actions_with_finalizer(owner, None)
    }

    /// Returns the ownerReference patches that adopt and release objects, and adds `finalizer` to each
    /// adopted object.
    pub(crate) fn actions_with_finalizer<O: TypedResource>(
        &self,
        owner: &O,
        finalizer: Option<&str>,
    ) -> Vec<Action> {
        let adoptions = self.adopt.iter().map(|object| adopt(owner, object.as_ref(), finalizer));
        let releases = self.release.iter().map(|object| release(owner, object.as_ref()));
        let patches: Vec<Action> = adoptions.chain(releases).collect();

        if patches.is_empty() { Vec::new() } else { vec![Action::Together(patches)] }
    }

    fn classify<O: WorkloadWithSelector>(owner: &O, candidates: Vec<Arc<K>>) -> Self {
        let selector = owner.selector();
        let owner_uid = owner.meta().uid.as_deref().unwrap_or_default();
        // An owner that is being deleted neither adopts nor releases anything.
        let may_change_owners = owner.meta().deletion_timestamp.is_none();

        let mut claim = Self::all_owned(Vec::new());
        for object in candidates {
            let is_selected = selects(selector.as_deref(), object.meta());
            let Some(controller) = controller_of(object.as_ref()) else {
                if may_change_owners && is_selected && object.meta().deletion_timestamp.is_none() {
                    claim.adopt.push(object);
                }
                continue;
            };
            if controller.uid != owner_uid {
                continue;
            }

            if is_selected {
                claim.owned.push(object);
            } else if may_change_owners {
                claim.release.push(object);
            }
        }
        claim
    }
}

/// A workload that selects the objects it controls by label.
pub(crate) trait WorkloadWithSelector: TypedResource {
    /// Returns the owner's label selector, or `None` if it selects nothing.
    fn selector(&self) -> Option<Cow<'_, LabelSelector>>;
}

macro_rules! impl_with_required_selector {
    ($($owner:ty),*) => {$(
        impl WorkloadWithSelector for $owner {
            fn selector(&self) -> Option<Cow<'_, LabelSelector>> {
                self.spec.given().map(|spec| Cow::Borrowed(&spec.selector))
            }
        }
    )*};
}

impl_with_required_selector!(ReplicaSet, Deployment, StatefulSet, DaemonSet);

impl WorkloadWithSelector for Job {
    fn selector(&self) -> Option<Cow<'_, LabelSelector>> {
        self.spec.as_ref()?.selector.as_ref().map(Cow::Borrowed)
    }
}

impl WorkloadWithSelector for CronJob {
    fn selector(&self) -> Option<Cow<'_, LabelSelector>> {
        None
    }
}

impl WorkloadWithSelector for ReplicationController {
    fn selector(&self) -> Option<Cow<'_, LabelSelector>> {
        let spec = self.spec.as_ref()?;
        Some(Cow::Owned(LabelSelector { match_labels: spec.selector.clone(), match_expressions: None }))
    }
}

/// Whether a selector has at least one requirement.
pub(crate) fn has_requirements(selector: &LabelSelector) -> bool {
    selector.match_labels.as_ref().is_some_and(|labels| !labels.is_empty())
        || selector.match_expressions.as_ref().is_some_and(|expressions| !expressions.is_empty())
}

/// Whether a workload's selector matches an object. An absent, invalid or empty selector matches nothing.
fn selects(selector: Option<&LabelSelector>, object: &ObjectMeta) -> bool {
    selector.is_some_and(|selector| {
        has_requirements(selector) && selector_matches(selector, object.labels.as_ref())
    })
}

/// Returns the owners to reconcile for a changed object: its controller, or every owner that could adopt it.
pub(crate) fn affected_owners<O: WorkloadWithSelector, K: TypedResource>(
    owners: &Informer<O>,
    change: &Change<K>,
) -> Vec<Key> {
    let mut keys = Vec::new();

    // The old version counts too, because an owner that has lost the object has to replace it.
    for object in change.versions() {
        let meta = object.meta();
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        match controller_of(object.as_ref()) {
            Some(owner) if owner.kind == O::kind(&()) => keys.push(Key::new(namespace, &owner.name)),
            Some(_) => {}
            None => {
                // The index is built at the first orphan, since many clusters have none.
                owners.index(BY_SELECTOR, selector_index_keys);
                for owner in label_index::selecting(owners, meta) {
                    if selects(owner.selector().as_deref(), meta) {
                        keys.push(Key::of(owner.as_ref()));
                    }
                }
            }
        }
    }

    keys.dedup();
    keys
}

/// Returns an object's [`BY_CONTROLLER`] keys: its controller's UID or, for an orphan, its namespace and labels.
pub(crate) fn controller_index_keys<K: TypedResource>(object: &K) -> Vec<String> {
    match controller_of(object) {
        Some(owner) => vec![owner.uid.clone()],
        None => orphan_index_keys(object.meta(), object.meta().labels.as_ref()),
    }
}

/// Returns the index keys that every orphan with these labels in the namespace of `meta` has.
fn orphan_index_keys(meta: &ObjectMeta, labels: Option<&Labels>) -> Vec<String> {
    let scope = format!("orphans in {}", meta.namespace.as_deref().unwrap_or_default());
    let mut keys: Vec<String> = label_index::label_keys(&scope, labels).collect();
    // A selector without `matchLabels` finds its candidates under the key of the whole namespace.
    keys.push(scope);
    keys
}

fn selector_index_keys<O: WorkloadWithSelector>(owner: &O) -> Vec<String> {
    let Some(selector) = owner.selector() else { return Vec::new() };
    label_index::selector_keys(owner.meta(), selector.match_labels.as_ref())
}

fn adopt<O: TypedResource, K: TypedResource>(owner: &O, object: &K, finalizer: Option<&str>) -> Action {
    let mut references = other_owner_references(owner.meta(), object.meta());
    references.push(controller_reference(owner));
    let mut patch = owner_references_patch(object, &references);

    // A merge patch replaces a list, so it has to repeat the existing finalizers.
    let mut finalizers = object.meta().finalizers.clone().unwrap_or_default();
    if let Some(finalizer) = finalizer
        && !finalizers.iter().any(|existing| existing == finalizer)
    {
        finalizers.push(finalizer.to_owned());
        patch.body["metadata"]["finalizers"] = finalizers.into();
    }
    patch.into()
}

fn release<O: TypedResource, K: TypedResource>(owner: &O, object: &K) -> Action {
    let references = other_owner_references(owner.meta(), object.meta());
    owner_references_patch(object, &references).into()
}

/// Returns an object's ownerReferences, without any to `owner`.
fn other_owner_references(owner: &ObjectMeta, object: &ObjectMeta) -> Vec<OwnerReference> {
    let mut references = object.owner_references.clone().unwrap_or_default();
    references.retain(|reference| Some(&reference.uid) != owner.uid.as_ref());
    references
}

/// Builds a patch that replaces an object's ownerReferences, with UID and resourceVersion preconditions.
pub(crate) fn owner_references_patch<K: TypedResource>(object: &K, owners: &[OwnerReference]) -> Patch {
    let body = serde_json::json!({"metadata": {
        "uid": object.meta().uid,
        "resourceVersion": object.meta().resource_version,
        "ownerReferences": owners,
    }});
    Patch { target: Target::of(object), subresource: None, body }
}
