//! Derives a pod's phase from the states of its containers.

use k8s_openapi::api::core::v1::{Pod, PodStatus};

use super::{
    mirror::is_static,
    observed::is_alive,
    plan::{PodSyncInput, should_restart},
    spec::{ContainerKind, PodContainer, RestartPolicy, pod_restart_policy},
    status::reported,
};
use crate::seam::ContainerState;

/// A pod's `status.phase`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PodPhase {
    Pending,
    Running,
    Succeeded,
    Failed,
}

impl PodPhase {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Running => "Running",
            Self::Succeeded => "Succeeded",
            Self::Failed => "Failed",
        }
    }
}

/// Returns whether a phase is terminal, so that the pod never runs again.
pub(crate) fn is_terminal_phase(phase: PodPhase) -> bool {
    matches!(phase, PodPhase::Succeeded | PodPhase::Failed)
}

/// Returns whether a pod status has a terminal phase.
pub(crate) fn has_terminal_phase(status: &PodStatus) -> bool {
    matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
}

/// Returns whether a pod is in a terminal phase.
pub(crate) fn is_pod_terminal(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(has_terminal_phase)
}

/// Returns the terminal phase that the API server already has for the pod, if any.
pub(crate) fn reported_terminal_phase(input: &PodSyncInput<'_>) -> Option<PodPhase> {
    match input.pod.status.as_ref().and_then(|s| s.phase.as_deref()) {
        Some("Succeeded") => Some(PodPhase::Succeeded),
        Some("Failed") => Some(PodPhase::Failed),
        _ => None,
    }
}

#[derive(Default)]
struct ContainerStateCounts {
    waiting: usize,
    running: usize,
    stopped: usize,
    succeeded: usize,
}

/// Returns the phase that a pod is heading for while it should be running. The phase is terminal as soon as
/// only sidecars would keep running, and those are then stopped. A terminal phase never changes.
pub(crate) fn target_phase(input: &PodSyncInput<'_>) -> PodPhase {
    if input.state.termination.is_some() {
        return PodPhase::Failed;
    }
    if let Some(phase) = reported_terminal_phase(input) {
        return phase;
    }
    if let Some(early) = init_phase(input) {
        return early;
    }
    let counts = count_app_containers(input);
    if counts.waiting > 0 {
        return PodPhase::Pending;
    }
    if counts.running > 0 {
        return PodPhase::Running;
    }
    let restarts =
        input.containers.iter().filter(|c| c.kind == ContainerKind::App).any(|c| will_restart(input, c));
    match counts.stopped {
        0 => PodPhase::Pending,
        _ if restarts => PodPhase::Running,
        stopped if stopped == counts.succeeded => PodPhase::Succeeded,
        _ => PodPhase::Failed,
    }
}

/// Returns the phase to report for a pod heading for `target`. A terminal phase is reported only once no
/// container runs, because it frees the pod's resources and devices for other pods and completes its Job.
pub(crate) fn phase_to_report(input: &PodSyncInput<'_>, target: PodPhase) -> PodPhase {
    let starts = input.state.operations.is_starting_any();
    let runs = starts || input.observed.containers().iter().any(is_alive);
    if !is_terminal_phase(target) || !runs || reported_terminal_phase(input).is_some() {
        return target;
    }
    let apps = input.containers.iter().filter(|c| c.kind == ContainerKind::App);
    let mut instances = apps.filter_map(|c| input.observed.latest(c.name()));
    match input.pod.status.as_ref().and_then(|s| s.phase.as_deref()) {
        Some("Running") => PodPhase::Running,
        _ if instances.any(|c| c.started_at.is_some()) => PodPhase::Running,
        _ => PodPhase::Pending,
    }
}

/// Returns the phase of a pod that the kubelet has finished terminating.
pub(crate) fn stopped_phase(input: &PodSyncInput<'_>) -> PodPhase {
    if let Some(phase) = reported_terminal_phase(input) {
        return phase;
    }
    let counts = count_app_containers(input);
    match counts.stopped {
        // The pod was stopped before any container ran, and will not start any more.
        0 if input.state.termination.is_some() || !is_static(input.pod) => PodPhase::Failed,
        0 => PodPhase::Pending,
        stopped
            if stopped == counts.succeeded && counts.waiting == 0 && input.state.termination.is_none() =>
        {
            PodPhase::Succeeded
        }
        _ => PodPhase::Failed,
    }
}

/// Returns `Pending` while init containers run, `Failed` if one has failed permanently, and `None` once they
/// are done.
fn init_phase(input: &PodSyncInput<'_>) -> Option<PodPhase> {
    let mut apps = input.containers.iter().filter(|c| c.kind == ContainerKind::App);
    if apps.clone().any(|c| input.current_instance(c.name()).is_some()) {
        return None;
    }
    if apps.clone().all(|c| lost_exit_code(input, c).is_some_and(|code| !c.restarts_after(code))) {
        return None;
    }
    // A pod that is restarting all its containers does not go back to `Pending`.
    let has_run =
        apps.any(|c| input.observed.latest(c.name()).is_some() || lost_exit_code(input, c).is_some());
    for container in input.containers.iter().filter(|c| c.kind == ContainerKind::Init) {
        match input.current_instance(container.name()) {
            Some(c) if c.state == ContainerState::Exited && c.exit_code == 0 => {}
            Some(c) if c.state == ContainerState::Exited && !container.restarts_after(c.exit_code) => {
                return Some(PodPhase::Failed);
            }
            None if lost_exit_code(input, container)
                .is_some_and(|code| code != 0 && !container.restarts_after(code)) =>
            {
                return Some(PodPhase::Failed);
            }
            _ => return Some(if has_run { PodPhase::Running } else { PodPhase::Pending }),
        }
    }
    None
}

fn count_app_containers(input: &PodSyncInput<'_>) -> ContainerStateCounts {
    let mut counts = ContainerStateCounts::default();
    for container in input.containers.iter().filter(|c| c.kind == ContainerKind::App) {
        match input.observed.latest(container.name()).filter(|c| !input.is_starting(c)) {
            Some(c) if is_alive(c) => counts.running += 1,
            Some(c) if c.state == ContainerState::Exited => {
                counts.stopped += 1;
                counts.succeeded += usize::from(c.exit_code == 0);
            }
            // A container that ran before and is being recreated counts as stopped.
            _ if input.observed.previous(container.name()).is_some() => counts.stopped += 1,
            _ => match lost_exit_code(input, container) {
                Some(code) => {
                    counts.stopped += 1;
                    counts.succeeded += usize::from(code == 0);
                }
                None => counts.waiting += 1,
            },
        }
    }
    counts
}

/// Returns the exit code of a container that ran according to the pod's status, and that the runtime has lost,
/// as in a reboot. Static pods are exempt, because they start afresh.
fn lost_exit_code(input: &PodSyncInput<'_>, container: &PodContainer) -> Option<i32> {
    let is_lost = input.observed.instances(container.name()).all(|c| input.is_pending(c));
    if !is_lost || !input.state.has_observed || is_static(input.pod) {
        return None;
    }
    Some(reported::last_termination(reported::by_name(input.pod, container.name())?)?.exit_code)
}

fn will_restart(input: &PodSyncInput<'_>, container: &PodContainer) -> bool {
    match input.observed.latest(container.name()) {
        Some(c) if c.state == ContainerState::Exited => should_restart(input, container, c),
        Some(_) => true,
        None => match lost_exit_code(input, container) {
            Some(code) => container.restarts_after(code),
            None => pod_restart_policy(input.pod) != RestartPolicy::Never,
        },
    }
}
