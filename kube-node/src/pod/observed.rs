//! The runtime's observed state of one pod.

use super::names;
use crate::seam::{ContainerId, ContainerState, ContainerStatus, SandboxState, SandboxStatus};

/// A pod's sandboxes and containers in the runtime, newest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ObservedPod {
    sandboxes: Vec<SandboxStatus>,
    containers: Vec<ContainerStatus>,
    /// The [`names::CONTAINER_HASH`] and [`names::RESTART_ALL_ROUND`] annotations of each container.
    annotations: Vec<(Option<String>, u32)>,
}

impl ObservedPod {
    pub(crate) fn new(mut sandboxes: Vec<SandboxStatus>, mut containers: Vec<ContainerStatus>) -> Self {
        sandboxes.sort_by_key(|s| std::cmp::Reverse((s.attempt, s.created_at)));
        containers.sort_by_key(|c| std::cmp::Reverse((c.attempt, c.created_at)));
        // Drop the sandboxes' labels and annotations: the observed state lives as long as the pod, and even
        // the smallest map takes more memory than all other fields.
        for sandbox in &mut sandboxes {
            sandbox.labels.clear();
            sandbox.annotations =
                sandbox.annotations.remove_entry(names::RUNTIME_HANDLER).into_iter().collect();
        }
        containers.iter_mut().for_each(|container| container.labels.clear());
        let note = |c: &mut ContainerStatus| {
            let mut all = std::mem::take(&mut c.annotations);
            let round = all.get(names::RESTART_ALL_ROUND).and_then(|round| round.parse().ok());
            (all.remove(names::CONTAINER_HASH), round.unwrap_or(0))
        };
        let notes = containers.iter_mut().map(note).collect();
        sandboxes.shrink_to_fit();
        containers.shrink_to_fit();
        Self { sandboxes, containers, annotations: notes }
    }

    /// Returns the hash of the spec that a container was created from. See [`super::spec::PodContainer::hash`].
    pub(crate) fn hash(&self, id: &ContainerId) -> Option<&str> {
        self.annotations_of(id)?.0.as_deref()
    }

    /// Returns how many `RestartAllContainers` restarts the pod had been through when a container was
    /// created. See [`super::restart_all`].
    pub(crate) fn round(&self, id: &ContainerId) -> u32 {
        self.annotations_of(id).map_or(0, |(_, round)| *round)
    }

    fn annotations_of(&self, id: &ContainerId) -> Option<&(Option<String>, u32)> {
        self.containers
            .iter()
            .zip(&self.annotations)
            .find(|(container, _)| container.id == *id)
            .map(|(_, note)| note)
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
pub(crate) fn is_alive(c: &ContainerStatus) -> bool {
    matches!(c.state, ContainerState::Running | ContainerState::Unknown)
}
