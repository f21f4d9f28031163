//! Allocated resources of pods: what they were admitted with, until a resize fits on the node.

use std::{collections::BTreeMap, sync::Arc};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use crate::pod::{
    quantity,
    resize::{Allocation, Refusal, allocated, differs, with_allocation},
    resources::{Qos, qos_class, request},
};

#[derive(Debug, Default)]
struct Allocated {
    resources: Allocation,
    /// Why the pod may not use what it wants, and since when.
    refusal: Option<(Refusal, Timestamp)>,
}

/// What each pod may use, by uid.
#[derive(Debug, Default)]
pub(super) struct Allocations(BTreeMap<String, Allocated>);

fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

impl Allocations {
    /// Takes a pod that was not known.
    pub(super) fn enter(&mut self, pod: &Pod) {
        let first = || Allocated { resources: allocated(pod), refusal: None };
        self.0.entry(uid(pod).to_owned()).or_insert_with(first);
    }

    pub(super) fn leave(&mut self, uid: &str) {
        self.0.remove(uid);
    }

    /// Whether a pod waits for more.
    pub(super) fn any_waits(&self) -> bool {
        self.0.values().any(|allocated| allocated.refusal.is_some())
    }

    /// Whether this one does. All others may use what they want.
    pub(super) fn waits(&self, uid: &str) -> bool {
        self.0.get(uid).is_some_and(|allocated| allocated.refusal.is_some())
    }

    /// Whether the pod wants something else than it may use.
    pub(super) fn wants(&self, pod: &Pod) -> bool {
        self.0.get(uid(pod)).is_some_and(|allocated| differs(pod, &allocated.resources))
    }

    /// The pod with what it may use.
    pub(super) fn granted(&self, pod: &Arc<Pod>) -> Arc<Pod> {
        match self.0.get(uid(pod)).filter(|allocated| differs(pod, &allocated.resources)) {
            Some(allocated) => Arc::new(with_allocation(pod, &allocated.resources)),
            None => Arc::clone(pod),
        }
    }

    pub(super) fn refusal(&self, pod: &Pod) -> Option<Refusal> {
        self.0.get(uid(pod))?.refusal.as_ref().map(|(refusal, _)| refusal.clone())
    }

    /// Takes the decision about a resize; whether it is another than before.
    pub(super) fn decide(&mut self, pod: &Pod, refusal: Option<Refusal>, now: Timestamp) -> bool {
        let Some(known) = self.0.get_mut(uid(pod)) else { return false };
        let Some(refusal) = refusal else {
            // What it wants it was admitted with from now on.
            let fresh = Pod { status: None, ..pod.clone() };
            *known = Allocated { resources: allocated(&fresh), refusal: None };
            return true;
        };
        let since = known.refusal.as_ref().map_or(now, |(_, since)| *since);
        let is_new = known.refusal.as_ref().is_none_or(|(before, _)| *before != refusal);
        known.refusal = Some((refusal, since));
        is_new
    }

    /// Who is asked first: those that want no more than they have, then by priority, class and patience, as upstream has it.
    pub(super) fn sort(&self, waiting: &mut [Arc<Pod>]) {
        waiting.sort_by_cached_key(|pod| {
            let granted = self.granted(pod);
            let more = |name, read| request(pod, name, read) > request(&granted, name, read);
            let grows = more("cpu", quantity::millis) || more("memory", quantity::value);
            let priority = pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
            let since =
                self.0.get(uid(pod)).and_then(|known| known.refusal.as_ref()).map(|(_, since)| *since);
            let first = since.is_none();
            (grows, std::cmp::Reverse(priority), qos_class(pod) != Qos::Guaranteed, first, since)
        });
    }
}
