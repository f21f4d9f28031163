//! The runtime's observed state of one pod.

use std::{cmp::Reverse, mem};

use super::names;
use crate::seam::{ContainerId, ContainerState, ContainerStatus, SandboxState, SandboxStatus};

/// A pod's sandboxes and containers in the runtime, newest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ObservedPod {
    sandboxes: Vec<SandboxStatus>,
    containers: Vec<ContainerStatus>,
    /// The annotations of each container, in the order of `containers`.
    annotations: Vec<ContainerAnnotations>,
}

/// The annotations of a container that a sync needs.
#[derive(Debug, Clone, PartialEq)]
struct ContainerAnnotations {
    /// The value of [`names::CONTAINER_HASH`].
    hash: Option<String>,
    /// The value of [`names::RESTART_ALL_ROUND`].
    round: u32,
}

impl ObservedPod {
    pub(crate) fn new(mut sandboxes: Vec<SandboxStatus>, mut containers: Vec<ContainerStatus>) -> Self {
        sandboxes.sort_by_key(|sandbox| Reverse((sandbox.attempt, sandbox.created_at)));
        containers.sort_by_key(|container| Reverse((container.attempt, container.created_at)));

        // Drop the labels and the other annotations: the observed state lives as long as the pod, and even the
        // smallest map takes more memory than all other fields.
        for sandbox in &mut sandboxes {
            sandbox.labels.clear();
            let mut all = mem::take(&mut sandbox.annotations);
            if let Some((key, handler)) = all.remove_entry(names::RUNTIME_HANDLER) {
                sandbox.annotations.insert(key, handler);
            }
        }

        let mut annotations = Vec::with_capacity(containers.len());
        for container in &mut containers {
            container.labels.clear();
            let mut all = mem::take(&mut container.annotations);
            let hash = all.remove(names::CONTAINER_HASH);
            let round = all.get(names::RESTART_ALL_ROUND).and_then(|round| round.parse().ok());
            annotations.push(ContainerAnnotations { hash, round: round.unwrap_or(0) });
        }

        sandboxes.shrink_to_fit();
        containers.shrink_to_fit();
        Self { sandboxes, containers, annotations }
    }

    /// Returns the hash of the spec that a container was created from. See [`super::spec::PodContainer::hash`].
    pub(crate) fn hash(&self, id: &ContainerId) -> Option<&str> {
        self.annotations_of(id)?.hash.as_deref()
    }

    /// Returns how many `RestartAllContainers` restarts the pod had been through when a container was
    /// created. See [`super::restart_all`].
    pub(crate) fn round(&self, id: &ContainerId) -> u32 {
        self.annotations_of(id).map_or(0, |annotations| annotations.round)
    }

    fn annotations_of(&self, id: &ContainerId) -> Option<&ContainerAnnotations> {
        let index = self.containers.iter().position(|container| container.id == *id)?;
        self.annotations.get(index)
    }

    pub(crate) fn sandboxes(&self) -> &[SandboxStatus] {
        &self.sandboxes
    }

    pub(crate) fn containers(&self) -> &[ContainerStatus] {
        &self.containers
    }

    /// Returns the pod's newest sandbox.
    pub(crate) fn sandbox(&self) -> Option<&SandboxStatus> {
        self.sandboxes.first()
    }

    /// Returns the pod's newest sandbox if it is ready.
    pub(crate) fn ready_sandbox(&self) -> Option<&SandboxStatus> {
        self.sandbox().filter(|s| s.state == SandboxState::Ready)
    }

    /// Returns all instances of a container, newest first.
    pub(crate) fn instances<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a ContainerStatus> + 'a {
        self.containers.iter().filter(move |c| c.name == name)
    }

    /// Returns the newest instance of a container.
    pub(crate) fn latest(&self, name: &str) -> Option<&ContainerStatus> {
        self.containers.iter().find(|c| c.name == name)
    }

    /// Returns the newest exited instance of a container, other than its latest instance.
    pub(crate) fn previous(&self, name: &str) -> Option<&ContainerStatus> {
        self.containers.iter().filter(|c| c.name == name).skip(1).find(|c| c.state == ContainerState::Exited)
    }

    pub(crate) fn is_running(&self, name: &str) -> bool {
        self.instances(name).any(is_alive)
    }
}

/// Returns whether a container may have a running process. The `Unknown` state counts, so that such a
/// container is stopped before another is started.
pub(crate) fn is_alive(instance: &ContainerStatus) -> bool {
    matches!(instance.state, ContainerState::Running | ContainerState::Unknown)
}

/// Returns whether a container has exited with code 0.
pub(super) fn has_succeeded(instance: &ContainerStatus) -> bool {
    instance.state == ContainerState::Exited && instance.exit_code == 0
}
