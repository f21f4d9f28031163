//! Which objects an owner controls, takes over, or lets go.

use crate::Result;
use crate::runner::{
    Action, Change, Informer, Informers, Key, Kind, Patch, Target, controller_of, controller_reference,
};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, OwnerReference};
use kube_ctrl_informer::Field;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The name of the index by controller.
pub(crate) const BY_CONTROLLER: &str = "controller";

/// Index words: the controller's uid, or, for an orphan, a word for its namespace.
pub(crate) fn controller_words<K: Kind>(object: &K) -> Vec<String> {
    vec![match controller_of(object) {
        Some(owner) => owner.uid.clone(),
        None => orphans_of(object.meta().namespace.as_deref().unwrap_or_default()),
    }]
}

/// The index word of the orphans of a namespace.
pub(crate) fn orphans_of(namespace: &str) -> String {
    format!("orphans in {namespace}")
}

/// An object that controls others, which it knows by their labels.
pub(crate) trait Owner: Kind {
    /// What the labels must be like; none if the owner can have nothing.
    fn selector(&self) -> Option<Cow<'_, LabelSelector>>;
}

macro_rules! owners {
    ($($owner:ty),*) => {$(
        impl Owner for $owner {
            fn selector(&self) -> Option<Cow<'_, LabelSelector>> {
                self.spec.given().map(|spec| Cow::Borrowed(&spec.selector))
            }
        }
    )*};
}

owners!(ReplicaSet, Deployment, StatefulSet, DaemonSet);

impl Owner for Job {
    fn selector(&self) -> Option<Cow<'_, LabelSelector>> {
        self.spec.as_ref()?.selector.as_ref().map(Cow::Borrowed)
    }
}

impl Owner for CronJob {
    fn selector(&self) -> Option<Cow<'_, LabelSelector>> {
        None
    }
}

impl Owner for ReplicationController {
    fn selector(&self) -> Option<Cow<'_, LabelSelector>> {
        let spec = self.spec.as_ref()?;
        Some(Cow::Owned(LabelSelector { match_labels: spec.selector.clone(), match_expressions: None }))
    }
}

/// Whether a selector asks for anything at all.
pub(crate) fn says_something(selector: &LabelSelector) -> bool {
    !selector.match_labels.as_ref().is_none_or(BTreeMap::is_empty)
        || !selector.match_expressions.as_ref().is_none_or(Vec::is_empty)
}

/// Whether labels match what an owner selects; an absent, broken or empty selector matches nothing, as for every workload.
pub(crate) fn fits<O: Owner>(owner: &O) -> impl Fn(Option<&BTreeMap<String, String>>) -> bool {
    let selector = owner.selector().filter(|selector| says_something(selector));
    move |labels| selector.as_ref().is_some_and(|selector| selects(selector, labels))
}

/// Whether labels are what a selector asks for; a broken one matches nothing. Nothing is built for it, as most are asked once.
pub(crate) fn selects(selector: &LabelSelector, labels: Option<&BTreeMap<String, String>>) -> bool {
    let label = |name: &String| labels?.get(name);
    selector.match_labels.iter().flatten().all(|(name, value)| label(name) == Some(value))
        && selector.match_expressions.iter().flatten().all(|term| {
            match (term.operator.as_str(), &term.values, label(&term.key)) {
                ("In", Some(values), label) => label.is_some_and(|label| values.contains(label)),
                ("NotIn", Some(values), label) => label.is_none_or(|label| !values.contains(label)),
                ("Exists", _, label) => label.is_some(),
                ("DoesNotExist", _, label) => label.is_none(),
                _ => false,
            }
        })
}

/// The owners that a changed object concerns: its controller, or any that could adopt it.
pub(crate) fn owners_of<O: Owner, K: Kind>(owners: &Informer<O>, change: &Change<K>) -> Vec<Key> {
    let mut keys = Vec::new();
    for object in change.versions() {
        let meta = object.meta();
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        match controller_of(object.as_ref()) {
            Some(owner) if owner.kind == O::kind(&()) => keys.push(Key::new(namespace, &owner.name)),
            Some(_) => {}
            None => {
                let all = owners.in_namespace(namespace);
                let could = all.iter().filter(|owner| fits(owner.as_ref())(meta.labels.as_ref()));
                keys.extend(could.map(|owner| Key::of(owner.as_ref())));
            }
        }
    }
    keys.dedup();
    keys
}

/// Asks the server itself whether an owner still lives: a cache may not know yet that it is being deleted and its
/// dependents are being orphaned on purpose.
async fn still_alive<K: Kind>(informers: &Informers, owner: &K) -> Result<bool> {
    let meta = owner.meta();
    let api = K::api(informers.client(), meta.namespace.as_deref().unwrap_or_default());
    let fresh = api.get_metadata_opt(meta.name.as_deref().unwrap_or_default()).await?;
    let lives = |fresh: &kube::api::PartialObjectMeta<K>| {
        fresh.metadata.uid == meta.uid && fresh.metadata.deletion_timestamp.is_none()
    };
    Ok(fresh.as_ref().is_some_and(lives))
}

/// The candidates of an owner, sorted into what it has, takes over and lets go.
#[derive(Clone, Debug)]
pub(crate) struct Claim<K> {
    /// Controlled by the owner and matching.
    pub(crate) owned: Vec<Arc<K>>,
    /// Matching orphans.
    pub(crate) adopt: Vec<Arc<K>>,
    /// Controlled by the owner, but not matching any more.
    pub(crate) release: Vec<Arc<K>>,
}

impl<K: Kind> Claim<K> {
    /// Sorts the objects that the owner controls and the orphans of its namespace, as far as they `count`. The objects need the index
    /// [`BY_CONTROLLER`].
    pub(crate) async fn of<O: Owner>(
        informers: &Informers,
        owner: &O,
        objects: &Informer<K>,
        count: impl Fn(&K) -> bool,
    ) -> Result<Self> {
        let meta = owner.meta();
        let mut candidates = objects.by_index(BY_CONTROLLER, meta.uid.as_deref().unwrap_or_default());
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        candidates.extend(objects.by_index(BY_CONTROLLER, &orphans_of(namespace)));
        candidates.retain(|object| count(object));
        let mut claim = Self::sort(owner, candidates);
        if !claim.adopt.is_empty() && !still_alive(informers, owner).await? {
            claim.adopt.clear();
        }
        Ok(claim)
    }

    fn sort<O: Owner>(owner: &O, candidates: Vec<Arc<K>>) -> Self {
        let (fits, uid) = (fits(owner), owner.meta().uid.as_deref().unwrap_or_default());
        let leaving = owner.meta().deletion_timestamp.is_some();
        let mut claim = Self { owned: Vec::new(), adopt: Vec::new(), release: Vec::new() };
        for object in candidates {
            let fits = fits(object.meta().labels.as_ref());
            match controller_of(object.as_ref()) {
                Some(controller) if controller.uid != uid => {}
                Some(_) if fits => claim.owned.push(object),
                Some(_) if !leaving => claim.release.push(object),
                None if fits && !leaving && object.meta().deletion_timestamp.is_none() => {
                    claim.adopt.push(object)
                }
                _ => {}
            }
        }
        claim
    }

    /// The patches that take over and let go.
    pub(crate) fn actions<O: Kind>(&self, owner: &O) -> Vec<Action> {
        self.actions_with(owner, None)
    }

    /// The same, where what is taken over gets a finalizer.
    pub(crate) fn actions_with<O: Kind>(&self, owner: &O, finalizer: Option<&str>) -> Vec<Action> {
        let adopt = self.adopt.iter().map(|object| adopt(owner, object.as_ref(), finalizer));
        let release = self.release.iter().map(|object| release(owner, object.as_ref()));
        let patches: Vec<Action> = adopt.chain(release).collect();
        if patches.is_empty() { Vec::new() } else { vec![Action::Together(patches)] }
    }

    /// What the owner has once the patches are done.
    pub(crate) fn members(&self) -> Vec<Arc<K>> {
        self.owned.iter().chain(&self.adopt).cloned().collect()
    }
}

fn adopt<O: Kind, K: Kind>(owner: &O, object: &K, finalizer: Option<&str>) -> Action {
    let mut owners = object.meta().owner_references.clone().unwrap_or_default();
    owners.push(controller_reference(owner));
    let mut action = Action::from(owners_patch(object, &owners));
    let mut finalizers = object.meta().finalizers.clone().unwrap_or_default();
    let missing = finalizer.filter(|wanted| !finalizers.iter().any(|known| known == wanted));
    if let (Action::Patch(patch), Some(missing)) = (&mut action, missing) {
        finalizers.push(missing.to_owned());
        patch.body["metadata"]["finalizers"] = finalizers.into();
    }
    action
}

fn release<O: Kind, K: Kind>(owner: &O, object: &K) -> Action {
    let mut owners = object.meta().owner_references.clone().unwrap_or_default();
    owners.retain(|reference| Some(&reference.uid) != owner.meta().uid.as_ref());
    Action::from(owners_patch(object, &owners))
}

/// Replaces the owner references, provided that the object has not changed since it was seen.
pub(crate) fn owners_patch<K: Kind>(object: &K, owners: &[OwnerReference]) -> Patch {
    let body = serde_json::json!({"metadata": {
        "uid": object.meta().uid,
        "resourceVersion": object.meta().resource_version,
        "ownerReferences": owners,
    }});
    Patch { target: Target::of(object), subresource: None, body }
}
