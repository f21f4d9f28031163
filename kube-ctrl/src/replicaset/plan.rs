//! How many pods to create, or which to delete.

use super::replicating::{Replicating, Wanted};
use super::{View, rank};
use crate::pods::Pod;
use crate::runner::{Action, Announce, Delete, Kind, Plan, Target, controller_reference, reference};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{self as core, PodTemplateSpec};
use kube::api::ObjectMeta;
use std::sync::Arc;
use std::time::Duration;

/// At most so many pods are created or deleted in one plan.
const BURST: usize = 500;
/// When a set looks again that has its share of pods that nobody can read: nothing tells when one goes.
const LATER: Duration = Duration::from_secs(60);

/// The pods to create or delete.
pub(crate) fn plan<S: Replicating>(view: &View<S>, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let mut actions = view.claim.actions(set);
    let Some(Wanted { replicas: wanted, template, .. }) =
        set.wanted().filter(|_| set.meta().deletion_timestamp.is_none())
    else {
        return Plan::of(actions);
    };
    let active = super::status::active(view);
    if active.len() < wanted {
        // What nobody can read is replaced, but only once each: should nobody be able to read what this template makes, there would be no end.
        let spared = view.unreadable.saturating_sub(wanted);
        let missing = (wanted - active.len()).saturating_sub(spared).min(BURST);
        if missing == 0 {
            return Plan::of(actions).again_after(LATER);
        }
        let pod = pod_from_template(set, template);
        let create = Action::Create(pod.into(), Some(Box::new(announce(set))));
        actions.push(Action::SlowStart(vec![create; missing]));
    } else if active.len() > wanted {
        let surplus = (active.len() - wanted).min(BURST);
        let doomed = rank::least_wanted(active, &view.crowd, surplus, now);
        actions.push(Action::Together(doomed.iter().map(|pod| delete(set, pod)).collect()));
    }
    Plan::of(actions)
}

/// Events about pods created and deleted for an owner.
pub(crate) fn announce<O: Kind>(owner: &O) -> Announce {
    let (done, failed) = (("SuccessfulCreate", "Created pod: "), ("FailedCreate", "Error creating: ".into()));
    Announce { about: reference(owner), done: Some(done), failed }
}

/// Deletes a pod of an owner.
pub(crate) fn delete<O: Kind>(owner: &O, pod: &Arc<Pod>) -> Action {
    let (done, failed) = (("SuccessfulDelete", "Deleted pod: "), ("FailedDelete", "Error deleting: ".into()));
    let announce = Announce { about: reference(owner), done: Some(done), failed };
    Action::from(Delete { announce: Some(announce), ..Delete::of(Target::of(pod.as_ref())) })
}

/// A pod as its owner's template describes it; the server completes the name.
pub(crate) fn pod_from_template<O: Kind>(owner: &O, template: Option<&PodTemplateSpec>) -> core::Pod {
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
