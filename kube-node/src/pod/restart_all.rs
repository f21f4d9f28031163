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
/// The waiting reason and message of a container during a `RestartAllContainers` restart.
pub(super) const RESTARTING_REASON: (&str, &str) =
    ("RestartingAllContainers", "The container is removed because RestartAllContainers in place");

impl<'a> PodSyncInput<'a> {
    /// Returns whether any container has a `RestartAllContainers` rule.
    pub(super) fn may_restart_all(&self) -> bool {
        self.containers.iter().any(|container| container.may_restart_all())
    }

    /// Returns the pod's current restart round (its number of `RestartAllContainers` restarts), which new
    /// containers are annotated with.
    pub(crate) fn restart_round(&self) -> u32 {
        if !self.may_restart_all() {
            return 0;
        }
        let next = |c: &ContainerStatus| self.observed.round(&c.id).saturating_add(self.ends_round(c).into());
        self.observed.containers().iter().map(next).max().unwrap_or(0)
    }

    fn ends_round(&self, status: &ContainerStatus) -> bool {
        let container = self.containers.iter().find(|c| c.name() == status.name);
        status.state == ContainerState::Exited
            && !self.state.is_stopping
            && container.is_some_and(|c| {
                c.restarts_all_after(status.exit_code)
                    && (c.kind != ContainerKind::App || self.has_tried_all_apps())
            })
    }

    /// Returns whether each app container has had its first start. Upstream starts them all before it looks
    /// at their exits, so even an immediate exit restarts every one.
    fn has_tried_all_apps(&self) -> bool {
        let was_tried = |c: &PodContainer| {
            self.observed.latest(c.name()).is_some()
                || self.state.containers.start_failures.contains_key(c.name())
                || self.state.containers.pull_backoffs.contains_key(c.name())
        };
        self.containers.iter().filter(|c| c.kind == ContainerKind::App).all(was_tried)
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
    let alive = input.observed.containers().iter().filter(|c| is_alive(c) && input.is_superseded(c));
    let kill = |status: &ContainerStatus| PodAction::Stop {
        id: status.id.clone(),
        name: status.name.clone(),
        grace: Duration::ZERO,
        message: String::new(),
        hooks: false,
        replaced: false,
    };
    plan.actions.extend(alive.clone().filter(|c| !input.state.operations.has_operation_on(c)).map(kill));
    // A container start that is in flight may have begun before the `RestartAllContainers` restart, so wait for it.
    alive.count() == 0 && !(input.is_between_rounds() && input.state.operations.has_container_operation())
}
