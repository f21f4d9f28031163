//! Computes the next actions for a pod, like upstream's `computePodActions`.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::{
    backoff::Backoff,
    observed::{ObservedPod, is_alive},
    phase::{has_terminal_phase, is_terminal_phase, target_phase},
    resize, restart_all,
    security::has_user_namespace,
    spec::{ContainerKind, PodContainer, RestartPolicy, pod_restart_policy},
    stop::{ContainerStopRequest, remove_deleted_pod, remove_evicted, stop_container, stop_pod, suspend_pod},
    termination::TerminationReason,
    worker_state::{PodOperationKey, PodWorkerState},
};
use crate::seam::{ContainerId, ContainerState, ContainerStatus, SandboxId, SandboxState};

/// The minimum grace period in seconds. Also used for a pod that disappeared from the API server without one.
const MIN_GRACE_SECONDS: i64 = 1;
/// The maximum grace period in seconds (ten years), because the API accepts values that would overflow a timestamp.
const MAX_GRACE_SECONDS: i64 = 315_360_000;
/// The default `terminationGracePeriodSeconds`.
pub(crate) const DEFAULT_GRACE_SECONDS: i64 = 30;

pub(crate) fn grace_duration(grace: i64) -> SignedDuration {
    SignedDuration::from_secs(grace.clamp(MIN_GRACE_SECONDS, MAX_GRACE_SECONDS))
}

/// The desired state of a pod: running, terminating or deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DesiredPodState {
    /// The pod should run.
    Run,
    /// The pod should terminate, gracefully until `deadline`.
    Stop { deadline: Timestamp },
    /// The pod was deleted from the API server. It is terminated as for `Stop`, and then removed completely.
    Gone { deadline: Timestamp },
}

/// The three kinds of sync, which upstream has as separate functions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SyncKind {
    /// The pod should run, although it may have finished by itself.
    Running,
    /// The pod should not run, but a container still does or has an operation.
    Terminating,
    /// The pod should not run, and its containers have stopped.
    Terminated,
}

impl SyncKind {
    pub(crate) fn of(input: &PodSyncInput<'_>, desired: DesiredPodState) -> Self {
        match desired {
            DesiredPodState::Run => Self::Running,
            _ if input.is_stopped() => Self::Terminated,
            _ => Self::Terminating,
        }
    }
}

/// One operation on a pod. The pod worker runs each in its own task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PodAction {
    Mount,
    RunSandbox {
        attempt: u32,
    },
    /// Pull the image, create and start the container, and run its postStart hook.
    Start {
        name: String,
        attempt: u32,
    },
    /// Run the preStop hook of a container that must keep running until other containers have exited.
    PreStop {
        id: ContainerId,
        name: String,
        grace: Duration,
        message: String,
    },
    /// Run a container's preStop hook, then stop the container.
    Stop {
        id: ContainerId,
        name: String,
        grace: Duration,
        message: String,
        hooks: bool,
        /// Whether a new instance replaces the container, regardless of the restart policy.
        replaced: bool,
    },
    /// Resize running containers in place.
    Resize(Vec<resize::ContainerResize>),
    RemoveContainer(ContainerId),
    StopSandbox(SandboxId),
    RemoveSandbox(SandboxId),
    Unmount,
    /// Unmount only the persistent volumes.
    ReleaseVolumes,
    /// Delete the pod from the API server with a grace period of 0.
    DeletePod,
    /// The pod is fully cleaned up, so its pod worker exits.
    Forget,
}

/// The actions to run for a pod, and the latest time for its next sync.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PodSyncPlan {
    pub(crate) actions: Vec<PodAction>,
    pub(crate) wake: Option<Timestamp>,
}

impl PodSyncPlan {
    pub(super) fn wake_at(&mut self, at: Timestamp) {
        self.wake = Some(self.wake.map_or(at, |w| w.min(at)));
    }
}

/// The inputs for computing a pod's actions and status.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PodSyncInput<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) containers: &'a [PodContainer],
    pub(crate) observed: &'a ObservedPod,
    pub(crate) state: &'a PodWorkerState,
    pub(crate) now: Timestamp,
}

impl PodSyncInput<'_> {
    /// Returns whether a container is running but not fully started, because its `postStart` hook may still
    /// be running.
    pub(crate) fn is_starting(&self, c: &ContainerStatus) -> bool {
        c.state == ContainerState::Running && self.state.operations.is_starting(&c.name)
    }

    /// Returns whether a container instance has not finished starting.
    pub(super) fn is_pending(&self, c: &ContainerStatus) -> bool {
        c.state == ContainerState::Created || self.is_starting(c)
    }

    /// Returns whether no container runs, and none is being started, stopped or removed.
    pub(crate) fn is_stopped(&self) -> bool {
        !self.observed.containers().iter().any(is_alive) && !self.state.operations.has_container_operation()
    }

    /// Returns whether the pod's containers and sandboxes have stopped.
    pub(crate) fn is_shut_down(&self) -> bool {
        let has_sandbox =
            self.observed.sandboxes().iter().any(|sandbox| sandbox.state == SandboxState::Ready);
        self.is_stopped() && !has_sandbox && !self.state.operations.is_sandbox_busy()
    }

    /// Returns whether the pod has reached the phase `Succeeded` or `Failed`, or is about to.
    pub(crate) fn is_terminal(&self) -> bool {
        is_terminal_phase(target_phase(self))
    }

    /// Returns whether this kubelet or an earlier one has evicted the pod.
    pub(crate) fn is_evicted(&self) -> bool {
        let reported = self.pod.status.as_ref().filter(|status| has_terminal_phase(status));
        self.state.termination.as_ref().is_some_and(|ending| ending.reason == TerminationReason::Evicted)
            || reported
                .is_some_and(|status| status.reason.as_deref() == Some(TerminationReason::Evicted.as_str()))
    }
}

/// Returns the pod's `terminationGracePeriodSeconds`.
pub(crate) fn termination_grace_seconds(pod: &Pod) -> i64 {
    pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds).unwrap_or(DEFAULT_GRACE_SECONDS)
}

/// Returns a pod's desired state. `deleted_at` is when the pod disappeared from the API server.
pub(crate) fn desired_state(input: &PodSyncInput<'_>, deleted_at: Option<Timestamp>) -> DesiredPodState {
    let meta = &input.pod.metadata;
    let deletion_grace = meta.deletion_grace_period_seconds;
    let pod_grace = termination_grace_seconds(input.pod);
    let terminated_at = input.state.terminating_since;
    let override_grace = input.state.termination.as_ref().and_then(|termination| termination.grace);

    if let Some(since) = deleted_at {
        let grace = deletion_grace
            .unwrap_or(MIN_GRACE_SECONDS)
            .clamp(MIN_GRACE_SECONDS, pod_grace.max(MIN_GRACE_SECONDS));
        return DesiredPodState::Gone { deadline: since + grace_duration(grace) };
    }

    if let Some(at) = &meta.deletion_timestamp {
        // The `deletionTimestamp` is the time of the delete request plus the grace period.
        let latest = input.now + grace_duration(deletion_grace.unwrap_or(pod_grace));
        let deadline = at.0.max(input.now + SignedDuration::from_secs(MIN_GRACE_SECONDS)).min(latest);
        // The kubelet's own deadline, as for an eviction or node shutdown, may be earlier than the deletion's.
        let sooner = terminated_at.zip(override_grace).map(|(at, grace)| at + grace_duration(grace));
        return DesiredPodState::Stop { deadline: sooner.map_or(deadline, |sooner| sooner.min(deadline)) };
    }

    let Some(at) = terminated_at else { return DesiredPodState::Run };
    DesiredPodState::Stop { deadline: at + grace_duration(override_grace.unwrap_or(pod_grace)) }
}

/// Computes the actions that move a pod towards its desired state.
pub(crate) fn plan(input: &PodSyncInput<'_>, desired: DesiredPodState) -> PodSyncPlan {
    let mut plan = PodSyncPlan::default();
    match desired {
        DesiredPodState::Run if input.is_terminal() => {
            stop_pod(input, &mut plan, input.now + grace_duration(termination_grace_seconds(input.pod)));
            remove_evicted(input, &mut plan);
        }
        DesiredPodState::Run if let Some(suspension) = input.state.suspension => {
            suspend_pod(input, &mut plan, suspension.deadline);
        }
        DesiredPodState::Run => plan_running(input, &mut plan),
        DesiredPodState::Stop { deadline } => {
            if stop_pod(input, &mut plan, deadline) && input.pod.metadata.deletion_timestamp.is_some() {
                push_unless_busy(input, &mut plan, PodOperationKey::Delete, PodAction::DeletePod);
            }
            remove_evicted(input, &mut plan);
        }
        DesiredPodState::Gone { deadline } => {
            if stop_pod(input, &mut plan, deadline) {
                remove_deleted_pod(input, &mut plan);
            }
        }
    }
    plan
}

fn push_unless_busy(
    input: &PodSyncInput<'_>,
    plan: &mut PodSyncPlan,
    key: PodOperationKey,
    action: PodAction,
) {
    if !input.state.operations.is_running(&key) {
        plan.actions.push(action);
    }
}

/// Plans the actions for a pod that should be running.
fn plan_running(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    remove_old_instances(input, plan);
    if !input.state.volumes.is_mounted() {
        change_volumes(input, plan, PodAction::Mount);
    }
    if !restart_all::kill_superseded(input, plan) {
        return;
    }

    // A user namespace's ID mappings are allocated together with the pod's directory, so wait for the volumes.
    if has_user_namespace(input.pod) && !input.state.volumes.is_mounted() {
        return;
    }
    let Some(sandbox) = input.observed.ready_sandbox() else {
        return create_sandbox(input, plan);
    };
    if !input.state.volumes.is_mounted() {
        return;
    }

    let sandbox = sandbox.id.clone();
    let held = input.observed.containers().iter().filter_map(|exited| status_held_until(input, exited));
    held.for_each(|until| plan.wake_at(until));

    stop_ephemeral_with_last_app(input, plan);
    restart_unhealthy(input, plan);
    if plan_resize(input, plan) && start_init(input, plan, &sandbox) {
        start_apps(input, plan, &sandbox);
    }
    start_ephemeral(input, plan, &sandbox);
}

/// Removes old container instances and sandboxes. Each container keeps its latest instance and the exited one
/// before it, for logs and `lastState`.
fn remove_old_instances(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    for container in input.containers {
        let exited = input.observed.instances(container.name()).skip(1).filter(|c| !is_alive(c));
        for old in exited.skip(1).filter(|c| !input.state.operations.has_operation_on(c)) {
            plan.actions.push(PodAction::RemoveContainer(old.id.clone()));
        }
    }

    if input.state.operations.is_sandbox_busy() || input.state.operations.has_container_operation() {
        return;
    }
    let current = input.observed.ready_sandbox().map(|s| &s.id);
    let outdated = input.observed.sandboxes().iter().skip(1).find(|s| {
        // Without a ready sandbox, keep a sandbox that may still become ready. Dead sandboxes are removed
        // anyway, or they would pile up in a crash loop.
        (current.is_some() || s.state == SandboxState::NotReady)
            && !input.observed.containers().iter().any(|c| c.sandbox == s.id)
    });
    plan.actions.extend(outdated.map(|s| PodAction::RemoveSandbox(s.id.clone())));
}

/// Plans an action on the pod's volumes, unless one is running or has just failed.
pub(super) fn change_volumes(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, action: PodAction) {
    let state = input.state;
    if state.operations.is_running(&PodOperationKey::Volumes) {
        return;
    }
    match state.volumes.retry_at.filter(|at| *at > input.now) {
        Some(at) => plan.wake_at(at),
        None => plan.actions.push(action),
    }
}

/// Creates a sandbox for a pod that has no ready one, after stopping the containers in broken sandboxes.
fn create_sandbox(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    let observed = input.observed;
    let state = input.state;
    let mut alive = state.operations.has_container_operation() || state.operations.is_sandbox_busy();
    for status in observed.containers().iter().filter(|c| is_alive(c)) {
        alive = true;
        let deadline = input.now + grace_duration(termination_grace_seconds(input.pod));
        stop_container(input, plan, status, ContainerStopRequest::for_termination(status, deadline));
    }

    let removing = plan.actions.iter().any(|action| matches!(action, PodAction::RemoveSandbox(_)));
    if alive || removing {
        return;
    }
    if let Some(at) = state.sandbox.retry_at.filter(|at| *at > input.now) {
        return plan.wake_at(at);
    }

    let attempt = observed.sandbox().map_or(0, |s| s.attempt + 1);
    plan.actions.push(PodAction::RunSandbox { attempt });
}

/// Stops containers that failed a probe, whose image changed, or whose resize requires a restart. Their exit
/// then triggers a new start.
fn restart_unhealthy(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    let grace = termination_grace_seconds(input.pod);
    for container in input.containers {
        let Some(status) = input.observed.latest(container.name()).filter(|c| is_alive(c)) else { continue };
        if input.state.operations.has_operation_on(status) {
            continue;
        }

        let name = container.name();
        let (message, grace, replaced) = match input.state.probes.failure(&status.id) {
            _ if has_spec_changed(input, container, status) => (
                format!("{} definition changed{}", container.title(), restart_suffix(container)),
                grace,
                true,
            ),
            Some(failure) => {
                let suffix =
                    if container.policy == RestartPolicy::Never { "" } else { restart_suffix(container) };
                let message = format!("{} {}{suffix}", container.title(), failure.cause);
                (message, failure.grace.unwrap_or(grace), false)
            }
            None if status.state == ContainerState::Unknown && container.kind != ContainerKind::Ephemeral => {
                let message = format!("Container {name} has an unknown state and is restarted");
                (message, grace, container.kind != ContainerKind::Init)
            }
            None if resize::requires_restart(input, container, status) => {
                (format!("Container {name} resize requires restart"), grace, true)
            }
            None => continue,
        };

        let deadline = input.now + grace_duration(grace);
        stop_container(input, plan, status, ContainerStopRequest { deadline, message, replaced });
    }
}

/// Stops ephemeral containers when failed probes end the pod. One that shares its target's PID namespace would
/// otherwise be killed without a stop signal.
fn stop_ephemeral_with_last_app(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    let of_kind = |kind| input.containers.iter().filter(move |c| c.kind == kind);
    if !of_kind(ContainerKind::App).all(|app| is_ending(input, app)) {
        return;
    }

    let deadline = input.now + grace_duration(termination_grace_seconds(input.pod));
    let ephemeral = of_kind(ContainerKind::Ephemeral).filter_map(|c| input.observed.latest(c.name()));
    for status in ephemeral.filter(|c| is_alive(c)) {
        stop_container(input, plan, status, ContainerStopRequest::for_termination(status, deadline));
    }
}

/// Returns whether a container has exited or failed a probe, and will not be restarted.
fn is_ending(input: &PodSyncInput<'_>, container: &PodContainer) -> bool {
    let Some(status) = input.observed.latest(container.name()) else { return false };
    if status.state == ContainerState::Exited {
        return !should_restart(input, container, status);
    }

    container.policy == RestartPolicy::Never
        && container.spec.restart_policy_rules.as_ref().is_none_or(Vec::is_empty)
        && input.state.probes.failure(&status.id).is_some()
        && !has_spec_changed(input, container, status)
}

/// Returns the end of the `Killing` message for a container that is restarted. Upstream has none for sidecars.
fn restart_suffix(container: &PodContainer) -> &'static str {
    if container.kind == ContainerKind::App { ", will be restarted" } else { "" }
}

/// Resizes running containers in place, once those that restart for the resize have exited. Returns whether
/// containers may start: they wait for the pod's cgroup, which must cover their limits, unless resizing fails.
fn plan_resize(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) -> bool {
    let changes = resize::in_place_resizes(input);
    if changes.is_empty() && !resize::pod_level_differs(input) {
        return true;
    }
    if !resize::awaits_restart(input) {
        push_unless_busy(input, plan, PodOperationKey::Resize, PodAction::Resize(changes));
    }
    input.state.resize.error.is_some()
}

/// How long the status keeps showing a stopped container as running while its replacement starts. The
/// upstream kubelet reports nothing while it restarts a container itself, so clients that change an image
/// expect the pod to stay ready.
const STATUS_HOLD_PERIOD: SignedDuration = SignedDuration::from_secs(1);

/// Returns the time until which the pod status keeps showing a stopped container as running while its
/// replacement starts.
pub(super) fn status_held_until(input: &PodSyncInput<'_>, exited: &ContainerStatus) -> Option<Timestamp> {
    let is_replaced =
        exited.state == ContainerState::Exited && input.state.containers.replaced.contains(&exited.id);
    let until = exited.finished_at.unwrap_or(exited.created_at) + STATUS_HOLD_PERIOD;
    (is_replaced && until > input.now).then_some(until)
}

fn has_spec_changed(input: &PodSyncInput<'_>, container: &PodContainer, status: &ContainerStatus) -> bool {
    let recorded_hash = input.observed.hash(&status.id);
    // An init container runs only once, with its original image, so it is not restarted.
    matches!(container.kind, ContainerKind::App | ContainerKind::Sidecar)
        && recorded_hash.is_some_and(|hash| *hash != container.hash())
}

/// Starts init containers one at a time. Returns whether the app containers may start.
fn start_init(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, sandbox: &SandboxId) -> bool {
    let in_sandbox = |c: &&ContainerStatus| c.sandbox == *sandbox;
    let has_instance = |c: &PodContainer| input.current_instance(c.name()).filter(in_sandbox).is_some();
    let reached =
        input.containers.iter().rposition(|c| c.kind != ContainerKind::Ephemeral && has_instance(c));
    let init = input
        .containers
        .iter()
        .take_while(|c| matches!(c.kind, ContainerKind::Init | ContainerKind::Sidecar));

    for (index, container) in init.enumerate() {
        // Once a later container exists, a sidecar that exits no longer holds up the others.
        let is_passed = Some(index) < reached;
        if container.kind == ContainerKind::Init && is_passed {
            continue;
        }

        let latest = input.current_instance(container.name()).filter(in_sandbox);
        let done = match (container.kind, latest) {
            (ContainerKind::Init, Some(c)) => c.state == ContainerState::Exited && c.exit_code == 0,
            (_, Some(c)) => c.state == ContainerState::Running && input.state.probes.is_started(&c.id),
            (_, None) => false,
        };
        if !done {
            start_container(input, plan, container, sandbox);
            if !is_passed {
                return false;
            }
        }
    }
    true
}

/// Starts app containers in order. A container that is starting blocks the later ones, while one that cannot
/// start does not.
fn start_apps(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, sandbox: &SandboxId) {
    for container in input.containers.iter().filter(|c| c.kind == ContainerKind::App) {
        start_container(input, plan, container, sandbox);
        let is_planned =
            matches!(plan.actions.last(), Some(PodAction::Start { name, .. }) if name == container.name());
        if is_planned || input.state.operations.is_starting(container.name()) {
            return;
        }
    }
}

fn start_ephemeral(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, sandbox: &SandboxId) {
    for container in input.containers.iter().filter(|c| c.kind == ContainerKind::Ephemeral) {
        if input.observed.latest(container.name()).is_none() {
            start_container(input, plan, container, sandbox);
        }
    }
}

/// Starts a container if it should run, is not running and is not in backoff.
fn start_container(
    input: &PodSyncInput<'_>,
    plan: &mut PodSyncPlan,
    container: &PodContainer,
    sandbox: &SandboxId,
) {
    let name = container.name();
    let state = input.state;
    if state.operations.is_starting(name) || input.observed.is_running(name) {
        return;
    }
    if input.observed.instances(name).any(|c| state.operations.has_operation_on(c)) {
        return;
    }

    let latest = input.observed.latest(name);
    if let Some(exited) = latest.filter(|c| c.state == ContainerState::Exited) {
        let moved = exited.sandbox != *sandbox && pod_restart_policy(input.pod) != RestartPolicy::Never;
        let needs_restart =
            should_restart(input, container, exited) || (moved && container.kind != ContainerKind::App);
        let awaits_restart_all =
            container.restarts_all_after(exited.exit_code) && !input.is_superseded(exited);
        if !needs_restart || (awaits_restart_all && container.kind == ContainerKind::App) {
            return;
        }
        if let Some(until) = crash_backoff_until(input, exited) {
            return plan.wake_at(until);
        }
    }

    if let Some(problem) = state.containers.start_failures.get(name).filter(|p| p.retry_at > input.now) {
        if let Some(backoff) = problem.pull_backoff.as_ref().filter(|backoff| backoff.from > input.now) {
            plan.wake_at(backoff.from);
        }
        return plan.wake_at(problem.retry_at);
    }

    if let Some(created) = latest.filter(|c| c.state == ContainerState::Created) {
        // Remove a container that a previous kubelet created but did not start before it exited.
        return plan.actions.push(PodAction::RemoveContainer(created.id.clone()));
    }

    let attempt = state.containers.next_attempt(input.observed, name);
    plan.actions.push(PodAction::Start { name: name.to_owned(), attempt });
}

/// Returns whether an exited container should be restarted.
pub(super) fn should_restart(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    exited: &ContainerStatus,
) -> bool {
    // A `Restart` rule does not apply to an init container that has succeeded.
    let is_complete =
        container.kind == ContainerKind::Init && exited.exit_code == 0 && !container.restarts_all_after(0);

    input.state.containers.replaced.contains(&exited.id)
        || (!is_complete && container.restarts_after(exited.exit_code))
        || (container.policy != RestartPolicy::Never
            && input.state.containers.failed_probe.contains(&exited.id))
        || (container.kind != ContainerKind::Ephemeral && input.is_superseded(exited))
}

/// Returns whether an exited container is due to restart, and waits only for its backoff.
pub(crate) fn is_in_crash_loop(
    input: &PodSyncInput<'_>,
    container: &PodContainer,
    exited: &ContainerStatus,
) -> bool {
    !input.state.operations.is_starting(container.name())
        && should_restart(input, container, exited)
        && crash_backoff_until(input, exited).is_some()
}

/// Returns the end of an exited container's crash loop backoff, if it is in backoff.
fn crash_backoff_until(input: &PodSyncInput<'_>, exited: &ContainerStatus) -> Option<Timestamp> {
    if input.state.containers.replaced.contains(&exited.id) {
        return None;
    }
    let failed = exited.finished_at.unwrap_or(exited.created_at);
    let backoff = input.state.containers.crash_backoffs.get(&exited.name);

    // As upstream, a failed probe restarts a container at once if the backoff has passed since the exit before.
    if input.state.containers.failed_probe.contains(&exited.id) {
        let previous = input.observed.previous(&exited.name)?;
        Backoff::retry_at(backoff, previous.finished_at?, failed)?;
    }
    Backoff::retry_at(backoff, failed, input.now)
}
