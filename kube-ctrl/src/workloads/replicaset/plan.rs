//! Plans the pod creations and deletions of a ReplicaSet.

use super::replicating::{ReplicaSetLike, ReplicaSpec};
use super::{ReplicaSetReconcileInput, rank};
use crate::objects::pods::Pod;
use crate::runner::{
    Action, Delete, Key, Plan, SuccessFailureEvents, Target, TypedResource, burst_size, controller_reference,
    reference,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{self as core, PodTemplateSpec};
use kube::api::ObjectMeta;
use std::time::Duration;

/// The maximum number of pods created or deleted in one reconcile.
const BURST_REPLICAS: usize = 500;
/// The requeue delay when undecodable pods block further creations, since their deletion triggers no event.
const UNDECODABLE_RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Plans the pod creations or deletions that bring a ReplicaSet to its desired replicas.
pub(crate) fn plan<S: ReplicaSetLike>(view: &ReplicaSetReconcileInput<S>, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let mut actions = view.claim.actions(set);

    // The pods of a deleted set are left to the garbage collector.
    if set.meta().deletion_timestamp.is_some() {
        return Plan::of(actions);
    }
    let Some(ReplicaSpec { replicas: desired, template, .. }) = set.replica_spec() else {
        return Plan::of(actions);
    };

    let active = view.active_pods();
    if active.len() < desired {
        // Replace at most `replicas` undecodable pods. Otherwise a template that yields undecodable pods
        // would create pods forever.
        let not_replaced = view.unreadable.saturating_sub(desired);
        let missing = (desired - active.len()).saturating_sub(not_replaced).min(BURST_REPLICAS);
        if missing == 0 {
            tracing::debug!(set = %Key::of(set), pods = view.unreadable, "too many undecodable pods, creating no more");
            return Plan::of(actions).again_after(UNDECODABLE_RECHECK_INTERVAL);
        }

        // With a slow start, a template that the API server refuses costs one request instead of a whole burst.
        let pod = pod_from_template(set, template);
        let burst = burst_size(missing, &pod);
        actions.push(Action::SlowStart(vec![create_pod(set, pod); burst]));
    } else if active.len() > desired {
        let surplus = (active.len() - desired).min(BURST_REPLICAS);
        let to_delete = rank::select_pods_to_delete(active, &view.pods_per_node, surplus, now);
        actions.push(Action::Together(to_delete.iter().map(|pod| delete_pod(set, pod)).collect()));
    }

    Plan::of(actions)
}

/// Returns the action that creates a pod and records an Event on its owner.
pub(crate) fn create_pod<O: TypedResource>(owner: &O, pod: core::Pod) -> Action {
    let events = SuccessFailureEvents {
        about: reference(owner),
        done: Some(("SuccessfulCreate", "Created pod: ")),
        failed: ("FailedCreate", "Error creating: ".into()),
    };
    Action::Create(pod.into(), Some(Box::new(events)))
}

/// Returns the action that deletes a pod and records an Event on its owner.
pub(crate) fn delete_pod<O: TypedResource>(owner: &O, pod: &Pod) -> Action {
    let events = SuccessFailureEvents {
        about: reference(owner),
        done: Some(("SuccessfulDelete", "Deleted pod: ")),
        failed: ("FailedDelete", "Error deleting: ".into()),
    };
    Action::from(Delete { announce: Some(events), ..Delete::of(Target::of(pod)) })
}

/// Builds a pod from its owner's template, with `generateName` and a controller ownerReference.
pub(crate) fn pod_from_template<O: TypedResource>(
    owner: &O,
    template: Option<&PodTemplateSpec>,
) -> core::Pod {
    let meta = template.and_then(|template| template.metadata.clone()).unwrap_or_default();
    let metadata = ObjectMeta {
        generate_name: Some(format!("{}-", owner.meta().name.as_deref().unwrap_or_default())),
        namespace: owner.meta().namespace.clone(),
        labels: meta.labels,
        annotations: meta.annotations,
        finalizers: meta.finalizers,
        owner_references: Some(vec![controller_reference(owner)]),
        ..ObjectMeta::default()
    };
    core::Pod { metadata, spec: template.and_then(|template| template.spec.clone()), status: None }
}
