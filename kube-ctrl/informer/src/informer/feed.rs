//! How a cache gets to know things: from lists, from a watch, and from the answers to our own writes.

use super::cache::{Cache, Progress};
use super::object::{Change, Object};
use super::state::{State, covers, name, name_of, revision};
use crate::{Head, Key, Unreadable};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

impl Cache {
    pub(super) fn take_list(
        &self,
        items: Vec<Arc<dyn Object>>,
        unreadable: &[Arc<Unreadable>],
        revision: u64,
    ) {
        let mut state = self.state.write();
        (state.revision, state.deleted) = (revision, HashSet::new());
        let named = unreadable.iter().map(|object| (object.key(), object.clone())).collect();
        let mut lost = std::mem::replace(&mut state.unreadable, named);
        let mut changes = remove_unlisted(&mut state, &items);
        changes.extend(items.into_iter().filter_map(|item| state.insert(item)));
        lost.retain(|key, odd| {
            !state.unreadable.contains_key(key) && state.get(&name_of(&odd.metadata)).is_none()
        });
        drop(state);
        self.publish(&changes);
        self.publish_odd(unreadable, false);
        self.publish_odd(&Vec::from_iter(lost.into_values()), true);
        self.progress.send_replace(Progress::Synced);
    }

    pub(super) fn apply(&self, object: Arc<dyn Object>) {
        self.change(|state| {
            state.revision = state.revision.max(object.revision());
            state.forget_unreadable(|| object.key());
            if state.deleted.contains(object.uid()) { None } else { state.insert(object) }
        });
    }

    /// Takes note that an object's newest version cannot be read.
    pub(super) fn keep(&self, object: Arc<Unreadable>) {
        let metadata = &object.metadata;
        self.change(|state| {
            state.revision = state.revision.max(revision(metadata.resource_version.as_deref()));
            state.unreadable.insert(object.key(), object.clone());
            // Another object of that name is gone.
            state.remove(&name_of(metadata), |uid| uid != metadata.uid.as_deref().unwrap_or_default())
        });
        self.publish_odd(&[object], false);
    }

    pub(super) fn remove(&self, meta: &ObjectMeta) {
        let fields = [&meta.namespace, &meta.name, &meta.uid, &meta.resource_version];
        let [namespace, name, uid, version] =
            fields.map(|field| Cow::from(field.as_deref().unwrap_or_default()));
        self.forget(&Head { namespace, name, uid, version });
    }

    pub(super) fn forget(&self, gone: &Head<'_>) {
        let mut odd = None;
        self.change(|state| {
            state.revision = state.revision.max(revision(Some(&gone.version)));
            state.deleted.remove(&*gone.uid);
            odd = state.forget_unreadable(|| gone.key());
            state.remove(&name(&gone.namespace, &gone.name), |uid| uid == gone.uid)
        });
        self.publish_odd(odd.as_slice(), true);
    }

    pub(super) fn progress(&self, revision: u64) {
        let mut state = self.state.write();
        state.revision = state.revision.max(revision);
    }

    pub(super) fn absorb(&self, object: Arc<dyn Object>) {
        self.change(|state| {
            let is_old = object.revision() <= state.revision || state.deleted.contains(object.uid());
            if is_old { None } else { state.insert(object) }
        });
    }

    pub(super) fn absorb_deleted(&self, key: &Key, uid: &str) {
        self.change(|state| {
            let change = state.remove(&name(&key.namespace, &key.name), |known| known == uid)?;
            state.deleted.insert(uid.to_owned());
            Some(change)
        });
    }

    /// The object, if this version of it or a later one is known.
    pub(super) fn covering(&self, head: &Head<'_>) -> Option<Arc<dyn Object>> {
        let known = self.state.read().get(&name(&head.namespace, &head.name));
        known.filter(|known| covers(&**known, revision(Some(&head.version))))
    }

    /// Handlers hear of a change when the lock is free again: they may ask the cache.
    fn change(&self, make: impl FnOnce(&mut State) -> Option<Change>) {
        let change = make(&mut self.state.write());
        self.publish(change.as_slice());
    }
}

/// Takes out what a list lacks. What the server acknowledged to us after the list was taken stays: the watch will confirm it.
fn remove_unlisted(state: &mut State, items: &[Arc<dyn Object>]) -> Vec<Change> {
    let is_odd = |known: &dyn Object| {
        state.unreadable.get(&known.key()).is_some_and(|odd| odd.metadata.uid == known.metadata().uid)
    };
    let due = state.all().filter(|known| known.revision() <= state.revision && !is_odd(&**known));
    let mut gone: Vec<String> = due.map(|known| name_of(known.metadata())).collect();
    if !gone.is_empty() {
        let listed: HashSet<String> = items.iter().map(|item| name_of(item.metadata())).collect();
        gone.retain(|name| !listed.contains(name));
    }
    gone.iter().filter_map(|name| state.remove(name, |_| true)).collect()
}
