//! Tracks the resources allocated to pods. A pod keeps the resources it was admitted with until an in-place
//! resize fits on the node.

use std::{collections::BTreeMap, sync::Arc};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use crate::pod::{
    quantity,
    resize::{
        PendingResize, PodResourceAllocation, differs_from_allocation, initial_allocation, with_allocation,
    },
    resources::{QosClass, pod_request, qos_class},
};

#[derive(Debug, Default)]
struct PodAllocation {
    resources: PodResourceAllocation,
    /// Why the pod's resize is pending, and since when.
    refusal: Option<(PendingResize, Timestamp)>,
}

/// The allocated resources of each pod, by UID.
#[derive(Debug, Default)]
pub(super) struct PodResourceAllocations(BTreeMap<String, PodAllocation>);

fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

impl PodResourceAllocations {
    /// Records a pod's allocation unless the pod is already tracked.
    pub(super) fn track(&mut self, pod: &Pod) {
        let initial = || PodAllocation { resources: initial_allocation(pod), refusal: None };
        self.0.entry(uid(pod).to_owned()).or_insert_with(initial);
    }

    pub(super) fn remove(&mut self, uid: &str) {
        self.0.remove(uid);
    }

    /// Returns whether any pod has a pending resize.
    pub(super) fn has_pending_resizes(&self) -> bool {
        self.0.values().any(|allocated| allocated.refusal.is_some())
    }

    /// Returns whether this pod has a pending resize. A pod without one has exactly the resources in its spec
    /// allocated.
    pub(super) fn is_resize_pending(&self, uid: &str) -> bool {
        self.0.get(uid).is_some_and(|allocated| allocated.refusal.is_some())
    }

    /// Returns whether the pod's desired resources differ from its allocated resources.
    pub(super) fn needs_resize(&self, pod: &Pod) -> bool {
        self.0.get(uid(pod)).is_some_and(|allocated| differs_from_allocation(pod, &allocated.resources))
    }

    /// Returns the pod with its desired resources replaced by its allocated resources.
    pub(super) fn with_allocated_resources(&self, pod: &Arc<Pod>) -> Arc<Pod> {
        match self.0.get(uid(pod)).filter(|allocated| differs_from_allocation(pod, &allocated.resources)) {
            Some(allocated) => Arc::new(with_allocation(pod, &allocated.resources)),
            None => Arc::clone(pod),
        }
    }

    pub(super) fn refusal(&self, pod: &Pod) -> Option<PendingResize> {
        self.0.get(uid(pod))?.refusal.as_ref().map(|(refusal, _)| refusal.clone())
    }

    /// Records the admission decision for a resize, and returns whether the decision changed.
    pub(super) fn record_decision(
        &mut self,
        pod: &Pod,
        refusal: Option<PendingResize>,
        now: Timestamp,
    ) -> bool {
        let Some(entry) = self.0.get_mut(uid(pod)) else { return false };
        let Some(refusal) = refusal else {
            // The resize is accepted, so the desired resources become the allocated resources.
            let fresh = Pod { status: None, ..pod.clone() };
            *entry = PodAllocation { resources: initial_allocation(&fresh), refusal: None };
            return true;
        };
        let since = entry.refusal.as_ref().map_or(now, |(_, since)| *since);
        let is_new = entry.refusal.as_ref().is_none_or(|(before, _)| *before != refusal);
        entry.refusal = Some((refusal, since));
        is_new
    }

    /// Sorts pending resizes in upstream's retry order: those that do not increase requests first, then by
    /// priority, QoS class and time waited.
    pub(super) fn sort_pending(&self, waiting: &mut [Arc<Pod>]) {
        waiting.sort_by_cached_key(|pod| {
            let allocated_pod = self.with_allocated_resources(pod);
            let increases =
                |name, read| pod_request(pod, name, read) > pod_request(&allocated_pod, name, read);
            let grows = increases("cpu", quantity::millis) || increases("memory", quantity::value);
            let priority = pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
            let since =
                self.0.get(uid(pod)).and_then(|entry| entry.refusal.as_ref()).map(|(_, since)| *since);
            let is_new = since.is_none();
            (grows, std::cmp::Reverse(priority), qos_class(pod) != QosClass::Guaranteed, is_new, since)
        });
    }
}
