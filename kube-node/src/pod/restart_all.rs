//! Implements the restart rule action `RestartAllContainers`, which restarts a pod from its init containers
//! while keeping its sandbox and volumes.
//!
//! Each container is annotated with the pod's restart round, the number of `RestartAllContainers` restarts so
//! far, and an exit that matches such a rule ends that round. The runtime's state alone thus determines the
//! pod's progress, so a restarted kubelet can resume in the middle.

use std::time::Duration;

use super::{
    observed::is_alive,
    plan::{PodAction, PodSyncInput, PodSyncPlan},
    spec::{ContainerKind, PodContainer},
};
use crate::seam::{ContainerState, ContainerStatus};

/// The pod condition that is true from the exit that triggers `RestartAllContainers` until the first new
/// container is created.
pub(crate) const RESTARTING_CONDITION: &str = "AllContainersRestarting";
/// The waiting reason of a container during a `RestartAllContainers` restart.
pub(super) const RESTARTING_REASON: &str = "RestartingAllContainers";
pub(super) const RESTARTING_MESSAGE: &str = "The container is removed because RestartAllContainers in place";

impl<'a> PodSyncInput<'a> {
    /// Returns whether any container has a `RestartAllContainers` rule.
    pub(super) fn may_restart_all(&self) -> bool {
        self.containers.iter().any(PodContainer::may_restart_all)
    }

    /// Returns the pod's current restart round (its number of `RestartAllContainers` restarts), which new
    /// containers are annotated with.
    pub(crate) fn restart_round(&self) -> u32 {
        if !self.may_restart_all() {
            return 0;
        }

        let mut current = 0;
        for instance in self.observed.containers() {
            let mut round = self.observed.round(&instance.id);
            if self.ends_round(instance) {
                round = round.saturating_add(1);
            }
            current = current.max(round);
        }
        current
    }

    /// Returns whether an instance has exited in a way that triggers `RestartAllContainers`.
    fn ends_round(&self, instance: &ContainerStatus) -> bool {
        if instance.state != ContainerState::Exited || self.state.is_stopping {
            return false;
        }
        let Some(container) = self.containers.iter().find(|container| container.name() == instance.name)
        else {
            return false;
        };

        container.restarts_all_after(instance.exit_code)
            && (container.kind != ContainerKind::App || self.has_tried_all_apps())
    }

    /// Returns whether each app container has had its first start. Upstream starts them all before it looks
    /// at their exits, so even an immediate exit restarts every one.
    fn has_tried_all_apps(&self) -> bool {
        let history = &self.state.containers;
        self.containers_of(ContainerKind::App).all(|app| {
            self.observed.latest(app.name()).is_some()
                || history.start_failures.contains_key(app.name())
                || history.pull_backoffs.contains_key(app.name())
        })
    }

    /// Returns whether a container instance predates the latest `RestartAllContainers` restart, and so has to
    /// run again.
    pub(super) fn is_superseded(&self, status: &ContainerStatus) -> bool {
        self.observed.round(&status.id) < self.restart_round()
    }

    /// Returns a container's newest instance since the latest `RestartAllContainers` restart.
    pub(super) fn current_instance(&self, name: &str) -> Option<&'a ContainerStatus> {
        self.observed.latest(name).filter(|status| !self.is_superseded(status))
    }

    /// Returns whether a `RestartAllContainers` restart was triggered and no new container has been created yet.
    pub(super) fn is_between_rounds(&self) -> bool {
        self.restart_round() > 0 && self.observed.containers().iter().all(|status| self.is_superseded(status))
    }
}

/// Kills the containers that predate the latest `RestartAllContainers` restart, without preStop hooks or a
/// grace period. Returns whether new containers may start.
pub(super) fn kill_superseded(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) -> bool {
    let mut any_alive = false;
    for instance in input.observed.containers() {
        if !is_alive(instance) || !input.is_superseded(instance) {
            continue;
        }

        any_alive = true;
        if !input.state.operations.has_operation_on(instance) {
            plan.actions.push(PodAction::Stop {
                id: instance.id.clone(),
                name: instance.name.clone(),
                grace: Duration::ZERO,
                message: String::new(),
                hooks: false,
                replaced: false,
            });
        }
    }

    // A container start that is in flight may have begun before the `RestartAllContainers` restart, so wait for it.
    let awaits_operation = input.is_between_rounds() && input.state.operations.has_container_operation();
    !any_alive && !awaits_operation
}
