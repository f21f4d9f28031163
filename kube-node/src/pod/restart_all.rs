//! The restart rule action `RestartAllContainers`: the pod begins again with its init containers, in the same sandbox and volumes.
//!
//! Each container is made with the number of the pod's round, and an exit that matches such a rule ends its round. So the runtime alone says
//! where a pod is, and a kubelet that starts in the middle goes on from there.

use std::time::Duration;

use super::{
    observed::is_alive,
    plan::{Action, Input, Plan},
};
use crate::seam::{ContainerState, ContainerStatus};

/// The pod condition that is true from the exit until the first container of the next round is made.
pub(crate) const CONDITION: &str = "AllContainersRestarting";
/// Why a container waits meanwhile.
pub(super) const WAITING: (&str, &str) =
    ("RestartingAllContainers", "The container is restarted with all containers of the pod");

impl<'a> Input<'a> {
    /// Whether a container has such a rule.
    pub(super) fn may_restart_all(&self) -> bool {
        self.containers.iter().any(|container| container.may_restart_all())
    }

    /// The round that new containers belong to.
    pub(crate) fn round(&self) -> u32 {
        if !self.may_restart_all() {
            return 0;
        }
        let next = |c: &ContainerStatus| self.observed.round(&c.id).saturating_add(self.ends_round(c).into());
        self.observed.containers().iter().map(next).max().unwrap_or(0)
    }

    fn ends_round(&self, status: &ContainerStatus) -> bool {
        let container = self.containers.iter().find(|c| c.name() == status.name);
        status.state == ContainerState::Exited
            && !self.memory.is_over
            && container.is_some_and(|c| c.restarts_all_after(status.exit_code))
    }

    /// Whether an instance is of an earlier round: whatever it has done is to be done again.
    pub(super) fn is_superseded(&self, status: &ContainerStatus) -> bool {
        self.observed.round(&status.id) < self.round()
    }

    /// The newest instance of a container in this round.
    pub(super) fn current(&self, name: &str) -> Option<&'a ContainerStatus> {
        self.observed.latest(name).filter(|status| !self.is_superseded(status))
    }

    /// Whether a round has ended, and the next has no container yet.
    pub(super) fn is_between_rounds(&self) -> bool {
        self.round() > 0 && self.observed.containers().iter().all(|status| self.is_superseded(status))
    }
}

/// Kills what runs of earlier rounds, without preStop hooks or a grace period; true when the next round may begin.
pub(super) fn clear(input: &Input<'_>, plan: &mut Plan) -> bool {
    let alive = input.observed.containers().iter().filter(|c| is_alive(c) && input.is_superseded(c));
    let kill = |status: &ContainerStatus| Action::Stop {
        id: status.id.clone(),
        name: status.name.clone(),
        grace: Duration::ZERO,
        message: String::new(),
        hooks: false,
        replaced: false,
    };
    plan.actions.extend(alive.clone().filter(|c| !input.memory.touching(c)).map(kill));
    // A start that is under way may still be of the round before.
    alive.count() == 0 && !(input.is_between_rounds() && input.memory.any_container_op())
}
