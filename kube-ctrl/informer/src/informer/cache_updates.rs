//! Updates the cache from lists, watch events and the responses to the client's own writes.

use super::cache::{CacheSyncStatus, SharedInformerCache};
use super::object::{CachedObject, ErasedChange};
use super::state::{CacheState, is_at_least, revision, store_key, store_key_of};
use crate::{Key, ObjectIdentity, UndecodableObject};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::HashSet;
use std::sync::Arc;

impl SharedInformerCache {
    pub(super) fn apply_list(
        &self,
        items: Vec<Arc<dyn CachedObject>>,
        unreadable: &[Arc<UndecodableObject>],
        revision: u64,
    ) {
        let mut state = self.state.write();
        state.revision = revision;
        state.deleted = HashSet::new();
        let by_key = unreadable.iter().map(|object| (object.key(), object.clone())).collect();
        let previously_unreadable = std::mem::replace(&mut state.unreadable, by_key);

        let mut changes = remove_unlisted(&mut state, &items);
        for item in items {
            if let Some(change) = state.insert(item) {
                changes.push(change);
            }
        }

        // An undecodable object that the list has in neither form has been deleted.
        let mut deleted_unreadable = Vec::new();
        for (key, previous) in previously_unreadable {
            if !state.unreadable.contains_key(&key) && state.get(&store_key_of(&previous.metadata)).is_none()
            {
                deleted_unreadable.push(previous);
            }
        }

        // The handlers may read the cache.
        drop(state);
        self.publish(&changes);
        self.publish_unreadable(unreadable, false);
        self.publish_unreadable(&deleted_unreadable, true);
        self.progress.send_replace(CacheSyncStatus::Synced);
    }

    pub(super) fn apply(&self, object: Arc<dyn CachedObject>) {
        self.update_and_publish(|state| {
            state.revision = state.revision.max(object.revision());
            state.forget_unreadable(|| object.key());
            // The watch lags behind this client's own deletion, and must not bring the object back.
            if state.deleted.contains(object.uid()) { None } else { state.insert(object) }
        });
    }

    /// Records that an object's latest version cannot be decoded.
    pub(super) fn mark_unreadable(&self, object: Arc<UndecodableObject>) {
        let metadata = &object.metadata;
        self.update_and_publish(|state| {
            state.revision = state.revision.max(revision(metadata.resource_version.as_deref()));
            state.unreadable.insert(object.key(), object.clone());
            // If the cache holds this name under another UID, that older object has been deleted, so remove it.
            state.remove(&store_key_of(metadata), |uid| uid != metadata.uid.as_deref().unwrap_or_default())
        });
        self.publish_unreadable(&[object], false);
    }

    pub(super) fn remove(&self, meta: &ObjectMeta) {
        self.apply_deletion(&ObjectIdentity {
            namespace: meta.namespace.as_deref().unwrap_or_default().into(),
            name: meta.name.as_deref().unwrap_or_default().into(),
            uid: meta.uid.as_deref().unwrap_or_default().into(),
            version: meta.resource_version.as_deref().unwrap_or_default().into(),
        });
    }

    pub(super) fn apply_deletion(&self, head: &ObjectIdentity<'_>) {
        let mut unreadable = None;
        self.update_and_publish(|state| {
            state.revision = state.revision.max(revision(Some(&head.version)));
            state.deleted.remove(&*head.uid);
            unreadable = state.forget_unreadable(|| head.key());
            state.remove(&store_key(&head.namespace, &head.name), |uid| uid == head.uid)
        });
        self.publish_unreadable(unreadable.as_slice(), true);
    }

    pub(super) fn progress(&self, revision: u64) {
        let mut state = self.state.write();
        state.revision = state.revision.max(revision);
    }

    pub(super) fn absorb(&self, object: Arc<dyn CachedObject>) {
        self.update_and_publish(|state| {
            let is_old = object.revision() <= state.revision || state.deleted.contains(object.uid());
            if is_old { None } else { state.insert(object) }
        });
    }

    pub(super) fn absorb_deleted(&self, key: &Key, uid: &str) {
        self.update_and_publish(|state| {
            let change = state.remove(&store_key(&key.namespace, &key.name), |cached| cached == uid)?;
            state.deleted.insert(uid.to_owned());
            Some(change)
        });
    }

    /// Returns the cached object if its resourceVersion is at least that in `head`.
    pub(super) fn get_if_current(&self, head: &ObjectIdentity<'_>) -> Option<Arc<dyn CachedObject>> {
        let cached = self.state.read().get(&store_key(&head.namespace, &head.name));
        cached.filter(|cached| is_at_least(&**cached, revision(Some(&head.version))))
    }

    /// Applies a change and notifies the handlers after releasing the lock, since they may read the cache.
    fn update_and_publish(&self, update: impl FnOnce(&mut CacheState) -> Option<ErasedChange>) {
        let change = update(&mut self.state.write());
        self.publish(change.as_slice());
    }
}

/// Removes the cached objects that are missing from a list response. Objects that this client wrote after the
/// list's resourceVersion are kept, since the watch will confirm them.
fn remove_unlisted(state: &mut CacheState, items: &[Arc<dyn CachedObject>]) -> Vec<ErasedChange> {
    let mut gone = Vec::new();
    for cached in state.all() {
        if cached.revision() > state.revision {
            continue;
        }

        // An object whose listed version cannot be decoded still exists.
        let unreadable = state.unreadable.get(&cached.key());
        if !unreadable.is_some_and(|unreadable| unreadable.metadata.uid == cached.metadata().uid) {
            gone.push(store_key_of(cached.metadata()));
        }
    }

    // The first list meets an empty cache, and needs no set of keys.
    if !gone.is_empty() {
        let listed: HashSet<String> = items.iter().map(|item| store_key_of(item.metadata())).collect();
        gone.retain(|name| !listed.contains(name));
    }
    gone.iter().filter_map(|name| state.remove(name, |_| true)).collect()
}
