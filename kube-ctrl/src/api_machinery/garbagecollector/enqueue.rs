//! Filters watch events for the garbage collector's queue. Most need no work, such as a new object whose
//! owner exists, or a deleted object without dependents.

use super::graph::DependencyGraph;
use super::node::{FOREGROUND_FINALIZER, ORPHAN_FINALIZER, has_finalizer, owners};
use super::view::DEPENDENTS_OF;
use crate::runner::{Key, Queue};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// Returns the key of a changed object if it has changed ownerReferences, or is being deleted with a garbage
/// collector finalizer.
pub(super) fn key_to_process(old: Option<&ObjectMeta>, new: &ObjectMeta) -> Option<Key> {
    let needs_processing = match new.deletion_timestamp {
        Some(_) => has_finalizer(new, FOREGROUND_FINALIZER) || has_finalizer(new, ORPHAN_FINALIZER),
        None => !owners(new).is_empty() && old.is_none_or(|old| owners(old) != owners(new)),
    };
    needs_processing.then(|| Key::new(namespace(new), new.uid.clone().unwrap_or_default()))
}

/// Returns the namespace of an object's key, by which the work queue shares the workers.
fn namespace(object: &ObjectMeta) -> &str {
    object.namespace.as_deref().unwrap_or_default()
}

/// Enqueues the objects affected by a change: the object itself, the owners whose deletion it blocked, and
/// its dependents.
pub(super) fn enqueue_change(
    graph: &DependencyGraph,
    old: Option<&ObjectMeta>,
    new: Option<&ObjectMeta>,
    queue: &Queue,
) {
    // The object may have been deleted and recreated under the same name during a watch gap.
    let is_same_object = old.zip(new).is_some_and(|(old, new)| old.uid == new.uid);
    if let Some(new) = new
        && let Some(key) = key_to_process(old.filter(|_| is_same_object), new)
        && (new.deletion_timestamp.is_some()
            || !owners(new).iter().all(|owner| graph.is_owner_known_alive(owner, new)))
    {
        queue.add(key);
    }
    let Some(old) = old.filter(|old| !is_same_object || new.map(owners) != Some(owners(old))) else { return };
    let blocked = owners(old).iter().filter(|owner| owner.block_owner_deletion == Some(true));
    for owner in blocked.filter(|owner| !graph.is_owner_known_alive(owner, old)) {
        let namespace = if graph.is_known_cluster_scoped(owner) { "" } else { namespace(old) };
        queue.add(Key::new(namespace, &owner.uid));
    }
    if let Some(uid) = old.uid.as_deref().filter(|uid| !is_same_object && graph.may_have_dependents(uid)) {
        queue.add(Key::new(namespace(old), format!("{DEPENDENTS_OF}{uid}")));
    }
}

#[cfg(test)]
#[test]
fn garbage_collector_enqueues_only_relevant_changes() {
    let object = |uid: &str, blocks: bool| -> ObjectMeta {
        let owner = serde_json::json!({"uid": "owner", "blockOwnerDeletion": blocks});
        serde_json::from_value(serde_json::json!({"uid": uid, "ownerReferences": [owner]})).unwrap()
    };
    let queued = |old: ObjectMeta, new: Option<ObjectMeta>| {
        let queue = Queue::new(9);
        enqueue_change(&DependencyGraph::default(), Some(&old), new.as_ref(), &queue);
        queue.len()
    };
    assert_eq!([false, true].map(|blocks| queued(object("a", blocks), None)), [0, 1]);
    assert_eq!(["a", "namesake"].map(|uid| queued(object("a", true), Some(object(uid, true)))), [0, 2]);
}

#[cfg(test)]
#[test]
fn garbage_collector_keys_have_the_namespace_of_their_object() {
    let object = serde_json::json!({"namespace": "shop", "uid": "a", "ownerReferences": [{"uid": "owner"}]});
    assert_eq!(key_to_process(None, &serde_json::from_value(object).unwrap()), Some(Key::new("shop", "a")));
}
