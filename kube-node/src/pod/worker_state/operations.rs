//! The operations that are running for a pod, and those that wait for a retry.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use crate::seam::{ContainerId, ContainerStatus};

/// The key of an in-flight operation on a pod. Two operations with the same key never run concurrently.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PodOperationKey {
    /// Volumes are being mounted or unmounted.
    Volumes,
    /// A sandbox is being created, stopped or removed.
    Sandbox,
    /// The container with this name is being started.
    Start(String),
    /// The preStop hook is running for a container that is not being stopped yet.
    PreStop(ContainerId),
    /// A container is being stopped.
    Stop(ContainerId),
    /// Running containers are being resized in place.
    Resize,
    /// A container is being removed.
    Remove(ContainerId),
    /// The pod is being deleted from the API server.
    Delete,
}

/// Tracks a pod's operations by key.
#[derive(Debug, Clone, Default)]
pub(crate) struct Operations {
    in_flight: BTreeSet<PodOperationKey>,
    /// The earliest time for the retry of each failed operation.
    retry_after: BTreeMap<PodOperationKey, Timestamp>,
}

impl Operations {
    pub(crate) fn begin(&mut self, key: PodOperationKey) {
        self.in_flight.insert(key);
    }

    pub(crate) fn end(&mut self, key: &PodOperationKey) {
        self.in_flight.remove(key);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(crate) fn is_running(&self, key: &PodOperationKey) -> bool {
        self.in_flight.contains(key)
    }

    pub(crate) fn is_sandbox_busy(&self) -> bool {
        self.is_running(&PodOperationKey::Sandbox)
    }

    pub(crate) fn is_starting(&self, name: &str) -> bool {
        self.in_flight.iter().any(|key| matches!(key, PodOperationKey::Start(starting) if starting == name))
    }

    pub(crate) fn is_starting_any(&self) -> bool {
        self.in_flight.iter().any(|key| matches!(key, PodOperationKey::Start(_)))
    }

    pub(crate) fn has_operation_on(&self, container: &ContainerStatus) -> bool {
        use PodOperationKey::{PreStop, Remove, Start, Stop};

        self.in_flight.iter().any(|key| match key {
            Start(name) => *name == container.name,
            PreStop(id) | Stop(id) | Remove(id) => *id == container.id,
            _ => false,
        })
    }

    /// Returns whether a container is being started, stopped or removed. Hooks and resizes do not count, so
    /// that a hung one cannot block the cleanup of a pod whose containers have exited.
    pub(crate) fn has_container_operation(&self) -> bool {
        use PodOperationKey::{Remove, Start, Stop};

        self.in_flight.iter().any(|key| matches!(key, Start(_) | Stop(_) | Remove(_)))
    }

    /// Holds back an operation until the given time.
    pub(crate) fn delay(&mut self, key: PodOperationKey, until: Timestamp) {
        self.retry_after.insert(key, until);
    }

    pub(crate) fn is_delayed(&self, key: &PodOperationKey) -> bool {
        self.retry_after.contains_key(key)
    }

    /// Returns the times at which the delays end.
    pub(crate) fn retry_times(&self) -> impl Iterator<Item = Timestamp> {
        self.retry_after.values().copied()
    }

    pub(crate) fn end_delay(&mut self, key: &PodOperationKey) {
        self.retry_after.remove(key);
    }

    pub(crate) fn end_expired_delays(&mut self, now: Timestamp) {
        self.retry_after.retain(|_, until| *until > now);
    }

    pub(super) fn end_all_delays(&mut self) {
        self.retry_after.clear();
    }
}

#[cfg(test)]
impl FromIterator<PodOperationKey> for Operations {
    fn from_iter<I: IntoIterator<Item = PodOperationKey>>(keys: I) -> Self {
        Self { in_flight: keys.into_iter().collect(), ..Self::default() }
    }
}
