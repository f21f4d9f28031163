//! How a cache gets to know things: from lists, from a watch, and from the answers to our own writes.

use super::state::{State, covers, name, name_of, revision, uid_of};
use super::{Cached, Change, Informer, Progress, revision_of};
use crate::{Head, Key, ReadError, Unreadable};
use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

impl<K: Cached> Informer<K> {
    /// Replaces the cache with a full list at a revision; objects not in it are removed.
    pub fn replace(&self, items: Vec<K>, revision: u64) {
        self.take_list(items.into_iter().map(Arc::new).collect(), &[], revision);
    }

    pub(super) fn take_list(&self, items: Vec<Arc<K>>, unreadable: &[Arc<Unreadable>], revision: u64) {
        let mut state = self.shared.state.write();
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
        self.shared.progress.send_replace(Progress::Synced);
    }

    /// Applies an added or modified object from the watch.
    pub fn apply(&self, object: K) {
        self.change(|state| {
            state.revision = state.revision.max(revision_of(&object));
            state.forget_unreadable(|| Key::of(&object));
            if state.deleted.contains(uid_of(&object)) { None } else { state.insert(Arc::new(object)) }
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

    /// Applies a deletion from the watch.
    pub fn remove(&self, object: &K) {
        let meta = object.meta();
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

    /// Records that the watch has passed a revision, as with a bookmark.
    pub fn progress(&self, revision: u64) {
        let mut state = self.shared.state.write();
        state.revision = state.revision.max(revision);
    }

    /// Caches the API server's response to our own create, update or patch.
    pub fn absorb(&self, object: K) {
        self.change(|state| {
            let is_old = revision_of(&object) <= state.revision || state.deleted.contains(uid_of(&object));
            if is_old { None } else { state.insert(Arc::new(object)) }
        });
    }

    /// Caches the JSON response to our own write, decoding it only if the watch has not delivered it yet. An
    /// undecodable response is left to the watch.
    pub fn absorb_text(&self, text: &str, read: fn(&str) -> Result<K, ReadError>) {
        let is_news = revision(Some(&Head::of(text).version)) > self.shared.state.read().revision;
        if is_news && let Ok(object) = read(text) {
            self.absorb(object);
        }
    }

    /// Applies the API server's confirmation that an object was deleted.
    pub fn absorb_deleted(&self, key: &Key, uid: &str) {
        self.change(|state| {
            let change = state.remove(&name(&key.namespace, &key.name), |known| known == uid)?;
            state.deleted.insert(uid.to_owned());
            Some(change)
        });
    }

    /// The object, if this version of it or a later one is known.
    pub(super) fn covering(&self, head: &Head<'_>) -> Option<Arc<K>> {
        let known = self.shared.state.read().get(&name(&head.namespace, &head.name));
        known.filter(|known| covers(&**known, revision(Some(&head.version))))
    }

    /// Handlers hear of a change when the lock is free again: they may ask the cache.
    fn change(&self, make: impl FnOnce(&mut State<K>) -> Option<Change<K>>) {
        let change = make(&mut self.shared.state.write());
        self.publish(change.as_slice());
    }
}

/// Takes out what a list lacks. What the server acknowledged to us after the list was taken stays: the watch will confirm it.
fn remove_unlisted<K: Cached>(state: &mut State<K>, items: &[Arc<K>]) -> Vec<Change<K>> {
    let is_odd = |known: &K| {
        state.unreadable.get(&Key::of(known)).is_some_and(|odd| odd.metadata.uid == known.meta().uid)
    };
    let due = state.all().filter(|known| revision_of(&**known) <= state.revision && !is_odd(known));
    let mut gone: Vec<String> = due.map(|known| name_of(known.meta())).collect();
    if !gone.is_empty() {
        let listed: HashSet<String> = items.iter().map(|item| name_of(item.meta())).collect();
        gone.retain(|name| !listed.contains(name));
    }
    gone.iter().filter_map(|name| state.remove(name, |_| true)).collect()
}
