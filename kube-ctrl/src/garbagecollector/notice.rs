//! Which changes are worth a look. Most are not: an object comes whose owner is there, or one goes that has owned nothing.

use super::graph::Graph;
use super::node::{FOREGROUND, ORPHAN, has_finalizer, owners};
use super::view::DEPENDENTS_OF;
use crate::runner::{Key, Queue};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The key of an object that has to be looked at itself, now that it has changed.
pub(super) fn concerned(old: Option<&ObjectMeta>, new: &ObjectMeta) -> Option<Key> {
    let is_concerned = match new.deletion_timestamp {
        Some(_) => has_finalizer(new, FOREGROUND) || has_finalizer(new, ORPHAN),
        None => !owners(new).is_empty() && old.is_none_or(|old| owners(old) != owners(new)),
    };
    is_concerned.then(|| Key::cluster(new.uid.clone().unwrap_or_default()))
}

/// What a change may have made necessary: a look at the object itself, and at those it waits for or that wait for it.
pub(super) fn notice(graph: &Graph, old: Option<&ObjectMeta>, new: Option<&ObjectMeta>, queue: &Queue) {
    // One object may have taken the name of another while nobody watched.
    let stays = old.zip(new).is_some_and(|(old, new)| old.uid == new.uid);
    if let Some(new) = new
        && let Some(key) = concerned(old.filter(|_| stays), new)
        && (new.deletion_timestamp.is_some()
            || !owners(new).iter().all(|owner| graph.surely_lives(owner, new)))
    {
        queue.add(key);
    }
    let Some(old) = old.filter(|old| !stays || new.map(owners) != Some(owners(old))) else { return };
    let blocked = owners(old).iter().filter(|owner| owner.block_owner_deletion == Some(true));
    blocked
        .filter(|owner| !graph.surely_lives(owner, old))
        .for_each(|owner| queue.add(Key::cluster(&owner.uid)));
    if let Some(uid) = old.uid.as_deref().filter(|uid| !stays && graph.may_own(uid)) {
        queue.add(Key::cluster(format!("{DEPENDENTS_OF}{uid}")));
    }
}

#[cfg(test)]
#[test]
fn only_what_may_need_something_is_looked_at() {
    let object = |uid: &str, blocks: bool| -> ObjectMeta {
        let owner = serde_json::json!({"uid": "owner", "blockOwnerDeletion": blocks});
        serde_json::from_value(serde_json::json!({"uid": uid, "ownerReferences": [owner]})).unwrap()
    };
    let looks = |old: ObjectMeta, new: Option<ObjectMeta>| {
        let queue = Queue::new(9);
        notice(&Graph::default(), Some(&old), new.as_ref(), &queue);
        queue.len()
    };
    assert_eq!([false, true].map(|blocks| looks(object("a", blocks), None)), [0, 1]);
    assert_eq!(["a", "namesake"].map(|uid| looks(object("a", true), Some(object(uid, true)))), [0, 2]);
}
