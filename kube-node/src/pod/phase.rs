//! Derives a pod's phase from the states of its containers.

use k8s_openapi::api::core::v1::{Pod, PodStatus};

use super::{
    mirror::is_static,
    observed::{has_succeeded, is_alive},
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
    match reported_phase(input.pod) {
        Some("Succeeded") => Some(PodPhase::Succeeded),
        Some("Failed") => Some(PodPhase::Failed),
        _ => None,
    }
}

fn reported_phase(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.phase.as_deref()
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
    if let Some(phase) = init_phase(input) {
        return phase;
    }

    let counts = count_app_containers(input);
    if counts.waiting > 0 {
        PodPhase::Pending
    } else if counts.running > 0 {
        PodPhase::Running
    } else if counts.stopped == 0 {
        PodPhase::Pending
    } else if input.containers_of(ContainerKind::App).any(|app| will_restart(input, app)) {
        PodPhase::Running
    } else if counts.stopped == counts.succeeded {
        PodPhase::Succeeded
    } else {
        PodPhase::Failed
    }
}

/// Returns the phase to report for a pod heading for `target`. A terminal phase is reported only once no
/// container runs, because it frees the pod's resources and devices for other pods and completes its Job.
pub(crate) fn phase_to_report(input: &PodSyncInput<'_>, target: PodPhase) -> PodPhase {
    let has_live_container =
        input.state.operations.is_starting_any() || input.observed.containers().iter().any(is_alive);
    if !is_terminal_phase(target) || !has_live_container || reported_terminal_phase(input).is_some() {
        return target;
    }

    if reported_phase(input.pod) == Some("Running") || input.has_started_app() {
        PodPhase::Running
    } else {
        PodPhase::Pending
    }
}

/// Returns the phase of a pod that the kubelet has finished terminating.
pub(crate) fn stopped_phase(input: &PodSyncInput<'_>) -> PodPhase {
    if let Some(phase) = reported_terminal_phase(input) {
        return phase;
    }
    if input.state.termination.is_some() {
        return PodPhase::Failed;
    }

    let counts = count_app_containers(input);
    if counts.stopped == 0 {
        // The pod was stopped before any container ran. Unless it is static, it will not start any more.
        if is_static(input.pod) { PodPhase::Pending } else { PodPhase::Failed }
    } else if counts.stopped == counts.succeeded && counts.waiting == 0 {
        PodPhase::Succeeded
    } else {
        PodPhase::Failed
    }
}

/// Returns `Pending` while init containers run, `Failed` if one has failed permanently, and `None` once they
/// are done.
fn init_phase(input: &PodSyncInput<'_>) -> Option<PodPhase> {
    let apps = || input.containers_of(ContainerKind::App);
    if apps().any(|app| input.current_instance(app.name()).is_some()) {
        return None;
    }
    // A pod that had finished when the runtime lost its containers is not initialized again.
    if apps().all(|app| lost_exit_code(input, app).is_some_and(|code| !app.restarts_after(code))) {
        return None;
    }

    let unfinished = input
        .containers_of(ContainerKind::Init)
        .find(|init| !input.current_instance(init.name()).is_some_and(has_succeeded))?;
    if has_failed_permanently(input, unfinished) {
        return Some(PodPhase::Failed);
    }

    // A pod that is restarting all its containers does not go back to `Pending`.
    let has_run =
        apps().any(|app| input.observed.latest(app.name()).is_some() || lost_exit_code(input, app).is_some());
    Some(if has_run { PodPhase::Running } else { PodPhase::Pending })
}

/// Returns whether an init container has failed and is not restarted.
fn has_failed_permanently(input: &PodSyncInput<'_>, init: &PodContainer) -> bool {
    let exit_code = match input.current_instance(init.name()) {
        Some(instance) if instance.state == ContainerState::Exited => Some(instance.exit_code),
        Some(_) => None,
        None => lost_exit_code(input, init),
    };
    exit_code.is_some_and(|code| code != 0 && !init.restarts_after(code))
}

#[derive(Default)]
struct ContainerStateCounts {
    waiting: usize,
    running: usize,
    stopped: usize,
    /// The number of stopped containers that exited with code 0.
    succeeded: usize,
}

impl ContainerStateCounts {
    fn add_exit(&mut self, exit_code: i32) {
        self.stopped += 1;
        if exit_code == 0 {
            self.succeeded += 1;
        }
    }
}

fn count_app_containers(input: &PodSyncInput<'_>) -> ContainerStateCounts {
    let mut counts = ContainerStateCounts::default();
    for app in input.containers_of(ContainerKind::App) {
        match input.observed.latest(app.name()) {
            Some(instance) if is_alive(instance) && !input.is_starting(instance) => counts.running += 1,
            Some(instance) if instance.state == ContainerState::Exited => counts.add_exit(instance.exit_code),
            // A container that ran before and is being recreated counts as stopped.
            _ if input.observed.previous(app.name()).is_some() => counts.stopped += 1,
            _ if let Some(exit_code) = lost_exit_code(input, app) => counts.add_exit(exit_code),
            _ => counts.waiting += 1,
        }
    }
    counts
}

/// Returns the exit code of a container that ran according to the pod's status, and that the runtime has lost,
/// as in a reboot. Static pods are exempt, because they start afresh.
fn lost_exit_code(input: &PodSyncInput<'_>, container: &PodContainer) -> Option<i32> {
    let is_lost = input.observed.instances(container.name()).all(|instance| input.is_pending(instance));
    if !is_lost || !input.state.has_observed || is_static(input.pod) {
        return None;
    }

    let status = reported::by_name(input.pod, container.name())?;
    reported::last_termination(status).map(|termination| termination.exit_code)
}

fn will_restart(input: &PodSyncInput<'_>, container: &PodContainer) -> bool {
    match input.observed.latest(container.name()) {
        Some(exited) if exited.state == ContainerState::Exited => should_restart(input, container, exited),
        Some(_) => true,
        None => match lost_exit_code(input, container) {
            Some(code) => container.restarts_after(code),
            None => pod_restart_policy(input.pod) != RestartPolicy::Never,
        },
    }
}
