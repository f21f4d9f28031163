//! The events that are recorded for in-place pod resizes.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use serde_json::{Map, Value, json};

use super::PodWorker;
use crate::{
    events::Level,
    pod::{
        conditions::RESIZE_CONDITIONS,
        observed::PodOperationKey,
        resize::{PendingResize, is_resize_in_progress},
        spec::{ContainerKind, PodContainer},
        status::NewerStatusFields,
    },
};

impl PodWorker {
    /// Records `ResizeStarted` for newly allocated resources, and forgets the failure of an earlier resize.
    pub(super) fn begin_resize(&mut self) {
        if self.memory.is_stopping {
            return;
        }
        self.memory.resize_generation = self.pod.metadata.generation;
        self.memory.resize_error = None;
        self.memory.dropped_fields = NewerStatusFields::default();
        self.retry_after.remove(&PodOperationKey::Resize);
        self.emit_resize_event(Level::Normal, "ResizeStarted", "Pod resize started", None);
    }

    /// Tracks a resize, and records `ResizeCompleted` once all containers run with their allocated resources.
    pub(super) fn track_resize(&mut self, now: Timestamp) {
        if self.memory.is_stopping {
            self.memory.resize_generation = None;
        } else if is_resize_in_progress(&self.input(now)) {
            self.memory.resize_generation = self.memory.resize_generation.or(self.pod.metadata.generation);
        } else if self.memory.resize_generation.is_some()
            && !self.containers.iter().any(|c| self.is_restarting(c.name()))
        {
            self.memory.resize_generation = None;
            self.memory.resize_error = None;
            self.emit_resize_event(Level::Normal, "ResizeCompleted", "Pod resize completed", None);
        }
    }

    /// Returns whether a container is being started or is about to be replaced by a new instance.
    fn is_restarting(&self, name: &str) -> bool {
        let is_replaced = self.observed.latest(name).is_some_and(|c| self.memory.replaced.contains(&c.id));
        self.memory.is_starting(name) || (is_replaced && !self.memory.start_failures.contains_key(name))
    }

    /// Stores the error of a failed resize. Only the first is recorded as an event, because the memory usage in
    /// its message changes constantly.
    pub(super) fn set_resize_error(&mut self, error: Option<String>) {
        if let Some(error) = error.as_deref().filter(|_| self.memory.resize_error.is_none()) {
            self.emit_resize_event(Level::Warning, "ResizeError", "Pod resize error", Some(error));
        }
        self.memory.resize_error = error;
    }

    /// Stores why a resize is deferred or infeasible. The event is recorded only once, because the other
    /// pods' usage in its message changes constantly.
    pub(super) fn set_resize_refusal(&mut self, refusal: Option<PendingResize>) {
        let mut conditions = self.pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let reported = conditions.find(|c| {
            c.type_ == RESIZE_CONDITIONS[0] && c.observed_generation == self.pod.metadata.generation
        });
        let reported = reported.and_then(|c| c.reason.clone());
        let is_new = |refusal: &&PendingResize| {
            reported.as_deref() != Some(refusal.reason)
                && self.memory.pending_resize.as_ref() != Some(*refusal)
        };
        if let Some(PendingResize { reason, message }) = refusal.as_ref().filter(is_new) {
            let (event, title) = match *reason {
                "Infeasible" => ("ResizeInfeasible", "Pod resize Infeasible"),
                _ => ("ResizeDeferred", "Pod resize Deferred"),
            };
            self.emit_resize_event(Level::Warning, event, title, Some(message));
        }
        self.memory.pending_resize = refusal;
    }

    fn emit_resize_event(&self, level: Level, reason: &'static str, title: &str, error: Option<&str>) {
        let details = event_details(&self.pod, &self.containers, error);
        self.context.events.pod(&self.pod, None, level, reason, format!("{title}: {details}"));
    }
}

/// Formats the resources of a pod's containers as in upstream's resize events.
fn event_details(pod: &Pod, containers: &[PodContainer], error: Option<&str>) -> Value {
    let list = |kinds: &[ContainerKind]| -> Vec<Value> {
        let chosen = containers.iter().filter(|c| kinds.contains(&c.kind));
        let resources =
            |c: &PodContainer| -> ResourceRequirements { c.spec.resources.clone().unwrap_or_default() };
        chosen.map(|c| json!({"name": c.name(), "resources": resources(c)})).collect()
    };
    let lists = [
        ("initContainers", list(&[ContainerKind::Init, ContainerKind::Sidecar])),
        ("containers", list(&[ContainerKind::App])),
    ];
    let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
    let mut details: Map<String, Value> = lists.map(|(name, list)| (name.to_owned(), list.into())).collect();
    details.insert("generation".to_owned(), pod.metadata.generation.into());
    details.extend(error.map(|error| ("error".to_owned(), error.into())));
    details.into()
}
