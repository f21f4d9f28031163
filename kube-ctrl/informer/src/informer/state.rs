//! What an informer holds, without its locks.

use super::index::{Index, Words};
use super::object::{Change, Object};
use crate::{Key, Unreadable};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use parking_lot::RwLock;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;

/// Namespace and name in one text, which is ordered as keys are and compared in one step. Indexes share it.
pub(super) type Name = Arc<str>;
/// Where an object's newest version is. Indexes share it, so that they need neither a search to answer nor a change for each version.
pub(super) type Place = Arc<RwLock<Arc<dyn Object>>>;

/// The objects of one kind, as far as they are known.
#[derive(Default)]
pub(super) struct State {
    objects: BTreeMap<Name, Place>,
    /// Objects whose newest version could not be read.
    pub(super) unreadable: BTreeMap<Key, Arc<Unreadable>>,
    indexes: Vec<Index>,
    /// The newest revision the watch has delivered or announced.
    pub(super) revision: u64,
    /// Objects we have deleted whose deletion the watch has not delivered yet.
    pub(super) deleted: HashSet<String>,
}

pub(super) fn name(namespace: &str, name: &str) -> String {
    String::with_capacity(namespace.len() + 1 + name.len()) + namespace + "\0" + name
}

pub(super) fn name_of(meta: &ObjectMeta) -> String {
    name(meta.namespace.as_deref().unwrap_or_default(), meta.name.as_deref().unwrap_or_default())
}

/// The resource version as a number (comparable since Kubernetes 1.35), or 0 if it is not one.
pub fn revision_of<K: Resource>(object: &K) -> u64 {
    revision(object.meta().resource_version.as_deref())
}

pub(super) fn revision(version: Option<&str>) -> u64 {
    version.and_then(|version| version.parse().ok()).unwrap_or(0)
}

impl State {
    pub(super) fn get(&self, name: &str) -> Option<Arc<dyn Object>> {
        self.objects.get(name).map(|place| place.read().clone())
    }

    pub(super) fn all(&self) -> impl ExactSizeIterator<Item = Arc<dyn Object>> {
        self.objects.values().map(|place| place.read().clone())
    }

    pub(super) fn within(&self, namespace: &str) -> impl Iterator<Item = Arc<dyn Object>> {
        // Most kinds have no objects, and are asked at each change of a pod.
        let found = (!self.objects.is_empty()).then(|| {
            let (first, end) = (name(namespace, ""), [namespace, "\u{1}"].concat());
            self.objects.range::<str, _>((Bound::Included(&*first), Bound::Excluded(&*end)))
        });
        found.unwrap_or_default().map(|(_, place)| place.read().clone())
    }

    /// The objects under a word of an index.
    pub(super) fn indexed(&self, index: &str, word: &str) -> Vec<Arc<dyn Object>> {
        self.indexes.iter().find(|known| known.name == index).map(|index| index.get(word)).unwrap_or_default()
    }

    pub(super) fn count(&self, index: &str, word: &str) -> usize {
        self.indexes.iter().find(|known| known.name == index).map_or(0, |index| index.count(word))
    }

    /// The objects under the word that has the fewest.
    pub(super) fn rarest(&self, index: &str, words: &[String]) -> Vec<Arc<dyn Object>> {
        let index = self.indexes.iter().find(|known| known.name == index);
        let rarest = |index: &Index| Some(index.get(words.iter().min_by_key(|word| index.count(word))?));
        index.and_then(rarest).unwrap_or_default()
    }

    /// Adds an index, unless there is one of that name.
    pub(super) fn index(&mut self, name: &'static str, words: Words) {
        if self.indexes.iter().all(|index| index.name != name) {
            let mut index = Index::new(name, words);
            self.objects
                .iter()
                .for_each(|(name, place)| index.replace(name, place, [None, Some(&**place.read())]));
            self.indexes.push(index);
        }
    }

    /// Takes a version of an object, unless one is known that is at least as new.
    pub(super) fn insert(&mut self, new: Arc<dyn Object>) -> Option<Change> {
        let (name, place, old) = match self.objects.entry(name_of(new.metadata()).into()) {
            Entry::Vacant(entry) => {
                (entry.key().clone(), entry.insert(Arc::new(RwLock::new(new.clone()))), None)
            }
            Entry::Occupied(entry) if covers(&**entry.get().read(), new.revision()) => return None,
            Entry::Occupied(entry) => {
                let old = std::mem::replace(&mut *entry.get().write(), new.clone());
                (entry.key().clone(), entry.into_mut(), Some(old))
            }
        };
        let versions = [old.as_deref(), Some(&*new)];
        self.indexes.iter_mut().for_each(|index| index.replace(&name, place, versions));
        self.forget_unreadable(|| new.key());
        Some(Change { old, new: Some(new) })
    }

    /// Takes out the object of a name if its uid `is_meant`.
    pub(super) fn remove(&mut self, name: &str, is_meant: impl Fn(&str) -> bool) -> Option<Change> {
        let (name, place) = self.objects.remove_entry(name)?;
        let old = place.read().clone();
        if !is_meant(old.uid()) {
            self.objects.insert(name, place);
            return None;
        }
        self.indexes.iter_mut().for_each(|index| index.replace(&name, &place, [Some(&*old), None]));
        Some(Change { old: Some(old), new: None })
    }

    /// Hardly ever is there anything to make a key for.
    pub(super) fn forget_unreadable(&mut self, key: impl FnOnce() -> Key) -> Option<Arc<Unreadable>> {
        if self.unreadable.is_empty() { None } else { self.unreadable.remove(&key()) }
    }
}

/// Whether a version of an object is of this revision or a later one.
pub(super) fn covers(known: &dyn Object, revision: u64) -> bool {
    revision > 0 && known.revision() >= revision
}
