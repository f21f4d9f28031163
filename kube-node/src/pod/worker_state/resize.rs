//! The resources that a pod's containers run with, and the progress of an in-place resize.

use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use vecmap::VecMap;

use crate::{
    pod::{
        conditions::RESIZE_PENDING,
        resize::{CpuMemoryResources, PendingResize, PodLevelResources, initial_pod_level_resources},
        status::reported,
    },
    seam::ContainerId,
};

/// A step of a resize that is recorded as an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ResizeEvent {
    Pending(PendingResize),
    Started,
    Failed(String),
    Completed,
}

/// The state of a pod's in-place resizes.
#[derive(Debug, Clone, Default)]
pub(crate) struct ResizeState {
    /// The resources currently applied to each running container.
    pub(crate) applied: VecMap<ContainerId, ResourceRequirements>,
    /// The pod-level resources currently applied to the pod's cgroup.
    pub(crate) pod_level: PodLevelResources,
    /// The pod-level resources that each container was last started with, by name.
    pub(crate) started_with: VecMap<String, CpuMemoryResources>,
    /// Why a requested resize is pending.
    pub(crate) pending: Option<PendingResize>,
    /// The generation of the pod at which the resize in progress was allocated.
    pub(crate) generation: Option<i64>,
    /// The error from the last failed attempt to resize running containers.
    pub(crate) error: Option<String>,
}

impl ResizeState {
    pub(crate) fn new(pod: &Pod) -> Self {
        Self { pod_level: initial_pod_level_resources(pod), ..Self::default() }
    }

    /// Records the pod-level resources that a container is being started with.
    pub(crate) fn begin_start(&mut self, pod: &Pod, name: &str) {
        if let Some(resources) = pod.spec.as_ref().and_then(|spec| spec.resources.as_ref()) {
            self.started_with.insert(name.to_owned(), CpuMemoryResources::from_requirements(Some(resources)));
        }
    }

    /// Stores why a resize is deferred or infeasible. The event is returned only once, because the other pods'
    /// usage in its message changes constantly.
    pub(crate) fn set_pending(&mut self, pod: &Pod, pending: Option<PendingResize>) -> Option<ResizeEvent> {
        if self.pending == pending {
            return None;
        }
        self.pending = pending;
        let pending = self.pending.as_ref()?;

        let condition = reported::conditions(pod).iter().find(|condition| {
            condition.type_ == RESIZE_PENDING && condition.observed_generation == pod.metadata.generation
        });
        let reported_reason = condition.and_then(|condition| condition.reason.as_deref());
        if reported_reason == Some(pending.reason.as_str()) {
            return None;
        }
        Some(ResizeEvent::Pending(pending.clone()))
    }

    /// Begins the resize to newly allocated resources, and forgets the failure of an earlier one.
    pub(crate) fn begin(&mut self, pod: &Pod) -> ResizeEvent {
        self.generation = pod.metadata.generation;
        self.error = None;
        ResizeEvent::Started
    }

    /// Stores the result of an attempt, whose error is the message for the pod's condition and event. Only the
    /// first error is returned as an event, because the memory usage in its message changes constantly.
    pub(crate) fn record_attempt(
        &mut self,
        result: Result<PodLevelResources, String>,
    ) -> Option<ResizeEvent> {
        match result {
            Ok(resources) => {
                self.pod_level = resources;
                self.error = None;
                None
            }
            Err(message) => {
                let is_first_failure = self.error.is_none();
                self.error = Some(message.clone());
                is_first_failure.then_some(ResizeEvent::Failed(message))
            }
        }
    }

    /// Records that the containers lack their allocated resources, as after a restart in the middle of a resize.
    pub(crate) fn mark_in_progress(&mut self, pod: &Pod) {
        self.generation = self.generation.or(pod.metadata.generation);
    }

    /// Gives up the resize of a pod that is stopping.
    pub(crate) fn abandon(&mut self) {
        self.generation = None;
    }

    /// Ends the resize in progress, if there is one.
    pub(crate) fn complete(&mut self) -> Option<ResizeEvent> {
        self.generation.take()?;
        self.error = None;
        Some(ResizeEvent::Completed)
    }
}
