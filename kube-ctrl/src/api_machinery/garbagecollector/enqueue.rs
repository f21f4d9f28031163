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
    if let (Some(old), Some(new)) = (old, new)
        && old.uid == new.uid
    {
        enqueue_object(graph, Some(old), new, queue);
        if owners(old) != owners(new) {
            enqueue_blocked_owners(graph, old, queue);
        }
        return;
    }

    if let Some(created) = new {
        enqueue_object(graph, None, created, queue);
    }
    if let Some(deleted) = old {
        enqueue_blocked_owners(graph, deleted, queue);
        if let Some(uid) = &deleted.uid
            && graph.may_have_dependents(uid)
        {
            queue.add(Key::new(namespace(deleted), format!("{DEPENDENTS_OF}{uid}")));
        }
    }
}

/// Enqueues a new or updated object, unless it is not being deleted and all its owners are known to exist.
fn enqueue_object(graph: &DependencyGraph, old: Option<&ObjectMeta>, new: &ObjectMeta, queue: &Queue) {
    let Some(key) = key_to_process(old, new) else { return };
    let is_deleting = new.deletion_timestamp.is_some();
    if is_deleting || !owners(new).iter().all(|owner| graph.is_owner_known_alive(owner, new)) {
        queue.add(key);
    }
}

/// Enqueues the owners whose foreground deletion may have been waiting for this dependent.
fn enqueue_blocked_owners(graph: &DependencyGraph, dependent: &ObjectMeta, queue: &Queue) {
    for owner in owners(dependent) {
        if owner.block_owner_deletion == Some(true) && !graph.is_owner_known_alive(owner, dependent) {
            let namespace = if graph.is_known_cluster_scoped(owner) { "" } else { namespace(dependent) };
            queue.add(Key::new(namespace, &owner.uid));
        }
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
