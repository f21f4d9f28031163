//! Batches the status updates of a ReplicaSet while several of its pods start or stop.
//!
//! Otherwise each pod causes a write of the ReplicaSet and one of its Deployment. There is no delay for the last
//! of these pods, for a loss of readiness, or for a change that may call for creating or deleting a pod.

use crate::objects::pods::{self, Pod};
use crate::runner::{Change, Informer, TypedResource, controller_of};
use std::time::Duration;

/// The delay of a reconcile that can wait for further changes.
const BATCH_PERIOD: Duration = Duration::from_millis(500);

/// The name of the index of active pods that are not ready, by their controller's UID.
const STARTING: &str = "starting";
/// The name of the index of terminating pods that still run, by their controller's UID.
const STOPPING: &str = "stopping";

/// Registers the indexes that [`delay_for_pod`] needs.
pub(super) fn add_indexes(informer: &Informer<Pod>) {
    informer.index(STARTING, |pod| index_keys(pod, is_starting));
    informer.index(STOPPING, |pod| index_keys(pod, pods::is_stopping));
}

/// Delays the reconcile after a status update, which would otherwise write the next status at once.
pub(super) fn delay_for_set<S: TypedResource>(change: &Change<S>) -> Duration {
    let (Some(old), Some(new)) = (&change.old, &change.new) else { return Duration::ZERO };
    let old = old.meta();
    let new = new.meta();

    let has_same_spec = old.uid == new.uid && old.generation.is_some() && old.generation == new.generation;
    if has_same_spec { BATCH_PERIOD } else { Duration::ZERO }
}

/// Returns the delay of the reconcile after a pod change, which `informer` must already contain.
pub(super) fn delay_for_pod(informer: &Informer<Pod>, change: &Change<Pod>) -> Duration {
    if can_batch(informer, change) { BATCH_PERIOD } else { Duration::ZERO }
}

fn can_batch(informer: &Informer<Pod>, change: &Change<Pod>) -> bool {
    let Some(old) = change.old.as_deref() else { return false };
    let Some(owner) = controller_of(old) else { return false };
    let new = change.new.as_deref();

    // The pod may have to be adopted, released or replaced.
    if new.is_some_and(|new| !has_same_membership(old, new)) {
        return false;
    }

    // The status does not count a terminal pod at all.
    if pods::is_terminal(old) {
        return true;
    }

    // A terminating pod counts only in `terminatingReplicas`. Only the last pod to stop is reported at once.
    if !pods::is_active(old) {
        return informer.count_by_index(STOPPING, &owner.uid) > 0;
    }

    // A replica that has failed or is being deleted needs a replacement.
    let Some(new) = new.filter(|new| pods::is_active(new)) else { return false };

    // A loss of readiness is reported at once.
    if pods::is_ready(old) {
        return pods::is_ready(new);
    }

    // Only the last pod to become ready is reported at once.
    informer.count_by_index(STARTING, &owner.uid) > 0
}

/// Whether two versions of a pod agree in everything that decides which ReplicaSet it belongs to.
fn has_same_membership(old: &Pod, new: &Pod) -> bool {
    old.metadata.uid == new.metadata.uid
        && old.metadata.labels == new.metadata.labels
        && old.metadata.owner_references == new.metadata.owner_references
}

fn is_starting(pod: &Pod) -> bool {
    pods::is_active(pod) && !pods::is_ready(pod)
}

fn index_keys(pod: &Pod, is_indexed: fn(&Pod) -> bool) -> Vec<String> {
    match controller_of(pod) {
        Some(owner) if is_indexed(pod) => vec![owner.uid.clone()],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::apps::v1::ReplicaSet;
    use serde_json::{from_value, json};
    use std::sync::Arc;

    fn pod(name: &str, state: &str) -> Option<Pod> {
        let owner = json!({"uid": "set", "controller": true});
        let mut pod = json!({"metadata": {"name": name, "ownerReferences": [owner]}});
        match state {
            "absent" => return None,
            "ready" => pod["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]),
            "failed" => pod["status"]["phase"] = "Failed".into(),
            "stopping" => pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into(),
            "relabelled" => pod["metadata"]["labels"] = json!({"a": "b"}),
            _ => {}
        }
        Some(from_value(pod).unwrap())
    }

    #[test]
    fn replicaset_batches_only_intermediate_progress() {
        for (old, new, sibling, expected) in [
            ("starting", "starting", "absent", true),
            ("starting", "ready", "starting", true),
            ("starting", "ready", "ready", false),
            ("starting", "ready", "stopping", false),
            ("stopping", "absent", "stopping", true),
            ("stopping", "absent", "starting", false),
            ("absent", "starting", "starting", false),
            ("ready", "starting", "starting", false),
            ("ready", "stopping", "stopping", false),
            ("starting", "failed", "starting", false),
            ("starting", "absent", "starting", false),
            ("starting", "relabelled", "starting", false),
        ] {
            let informer = Informer::default();
            add_indexes(&informer);
            informer.replace(pod("a", new).into_iter().chain(pod("b", sibling)).collect(), 1);

            let change = Change { old: pod("a", old).map(Arc::new), new: pod("a", new).map(Arc::new) };
            assert_eq!(can_batch(&informer, &change), expected, "{old} to {new} beside {sibling}");
        }
    }

    #[test]
    fn replicaset_spec_change_is_not_batched() {
        let set = |uid: &str, generation: i64| {
            let set = json!({"metadata": {"uid": uid, "generation": generation}});
            Some(Arc::new(from_value::<ReplicaSet>(set).unwrap()))
        };
        let is_immediate = |new| delay_for_set(&Change { old: set("a", 1), new }).is_zero();
        assert_eq!([set("a", 1), set("a", 2), set("b", 1)].map(is_immediate), [false, true, true]);
    }
}
