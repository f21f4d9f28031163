//! Computes the next actions for a pod, like upstream's `computePodActions`.
//!
//! On every sync, the pod worker calls [`desired_state`] and then [`plan`]. A plan holds only the actions that can
//! begin at once, so a pod takes several syncs to get its volumes and sandbox, its init containers and finally its
//! app containers.
//!
//! [`start`] decides which containers start next, [`restart`] which of them run again, and [`super::stop`] how
//! the pod terminates.

mod restart;
mod start;

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::{
    observed::{ObservedPod, is_alive},
    phase::{has_terminal_phase, is_terminal_phase, target_phase},
    resize, restart_all,
    security::has_user_namespace,
    spec::{ContainerKind, PodContainer},
    stop::{ContainerStopRequest, remove_deleted_pod, remove_evicted, stop_container, stop_pod, suspend_pod},
    termination::TerminationReason,
    worker_state::{PodOperationKey, PodWorkerState},
};
use crate::seam::{ContainerId, ContainerState, ContainerStatus, SandboxId, SandboxState};

pub(crate) use restart::is_in_crash_loop;
pub(super) use restart::{should_restart, status_held_until};

/// The minimum grace period in seconds. Also used for a pod that disappeared from the API server without one.
const MIN_GRACE_SECONDS: i64 = 1;
/// The maximum grace period in seconds (ten years), because the API accepts values that would overflow a timestamp.
const MAX_GRACE_SECONDS: i64 = 315_360_000;
/// The default `terminationGracePeriodSeconds`.
pub(crate) const DEFAULT_GRACE_SECONDS: i64 = 30;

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
        /// Whether to run the preStop hook first.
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
    /// Requests another sync no later than `at`.
    pub(super) fn wake_at(&mut self, at: Timestamp) {
        self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
    }
}

/// The inputs for computing a pod's actions and status.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PodSyncInput<'a> {
    pub(crate) pod: &'a Pod,
    /// The pod's containers, in the order of [`containers`](super::spec::containers).
    pub(crate) containers: &'a [PodContainer],
    pub(crate) observed: &'a ObservedPod,
    pub(crate) state: &'a PodWorkerState,
    pub(crate) now: Timestamp,
}

impl PodSyncInput<'_> {
    pub(super) fn containers_of(&self, kind: ContainerKind) -> impl Iterator<Item = &PodContainer> {
        self.containers.iter().filter(move |container| container.kind == kind)
    }

    /// Returns whether a container is running but not fully started, because its `postStart` hook may still
    /// be running.
    pub(crate) fn is_starting(&self, instance: &ContainerStatus) -> bool {
        instance.state == ContainerState::Running && self.state.operations.is_starting(&instance.name)
    }

    /// Returns whether a container instance has not finished starting.
    pub(super) fn is_pending(&self, instance: &ContainerStatus) -> bool {
        instance.state == ContainerState::Created || self.is_starting(instance)
    }

    /// Returns whether the latest instance of any app container has been started.
    pub(super) fn has_started_app(&self) -> bool {
        self.containers_of(ContainerKind::App)
            .filter_map(|app| self.observed.latest(app.name()))
            .any(|instance| instance.started_at.is_some())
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

    /// Returns whether the pod is being deleted, or the kubelet is terminating it permanently.
    pub(super) fn is_terminating(&self) -> bool {
        self.pod.metadata.deletion_timestamp.is_some() || self.state.termination.is_some()
    }

    /// Returns whether this kubelet or an earlier one has evicted the pod.
    pub(crate) fn is_evicted(&self) -> bool {
        if let Some(termination) = &self.state.termination
            && termination.request.reason == TerminationReason::Evicted
        {
            return true;
        }

        self.pod.status.as_ref().is_some_and(|status| {
            has_terminal_phase(status)
                && status.reason.as_deref() == Some(TerminationReason::Evicted.as_str())
        })
    }

    /// Returns the end of the pod's own grace period, if it began now.
    fn grace_deadline(&self) -> Timestamp {
        self.now + grace_duration(termination_grace_seconds(self.pod))
    }
}

/// Returns the pod's `terminationGracePeriodSeconds`.
pub(crate) fn termination_grace_seconds(pod: &Pod) -> i64 {
    pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds).unwrap_or(DEFAULT_GRACE_SECONDS)
}

/// Converts a grace period in seconds to a duration that is safe to add to a timestamp.
pub(crate) fn grace_duration(grace: i64) -> SignedDuration {
    SignedDuration::from_secs(grace.clamp(MIN_GRACE_SECONDS, MAX_GRACE_SECONDS))
}

/// Returns a pod's desired state. `deleted_at` is when the pod disappeared from the API server.
pub(crate) fn desired_state(input: &PodSyncInput<'_>, deleted_at: Option<Timestamp>) -> DesiredPodState {
    let meta = &input.pod.metadata;
    let deletion_grace = meta.deletion_grace_period_seconds;
    let pod_grace = termination_grace_seconds(input.pod);
    let terminated_at = input.state.termination.as_ref().map(|termination| termination.since);
    let override_grace = input.state.termination.as_ref().and_then(|termination| termination.request.grace);

    if let Some(since) = deleted_at {
        let max_grace = pod_grace.max(MIN_GRACE_SECONDS);
        let grace = deletion_grace.unwrap_or(MIN_GRACE_SECONDS).clamp(MIN_GRACE_SECONDS, max_grace);
        return DesiredPodState::Gone { deadline: since + grace_duration(grace) };
    }

    if let Some(deletion) = &meta.deletion_timestamp {
        // The `deletionTimestamp` is the time of the delete request plus the grace period, by the API server's
        // clock. Whatever the node's clock says, the pod gets the minimum and no more than its grace period.
        let earliest = input.now + SignedDuration::from_secs(MIN_GRACE_SECONDS);
        let latest = input.now + grace_duration(deletion_grace.unwrap_or(pod_grace));
        let mut deadline = deletion.0.max(earliest).min(latest);

        // The kubelet's own deadline, as for an eviction or node shutdown, may be earlier than the deletion's.
        if let Some(since) = terminated_at
            && let Some(grace) = override_grace
        {
            deadline = deadline.min(since + grace_duration(grace));
        }
        return DesiredPodState::Stop { deadline };
    }

    let Some(since) = terminated_at else { return DesiredPodState::Run };
    DesiredPodState::Stop { deadline: since + grace_duration(override_grace.unwrap_or(pod_grace)) }
}

/// Computes the actions that move a pod towards its desired state.
pub(crate) fn plan(input: &PodSyncInput<'_>, desired: DesiredPodState) -> PodSyncPlan {
    let mut plan = PodSyncPlan::default();
    match desired {
        // A pod that has finished by itself still has its sidecars, sandbox and volumes.
        DesiredPodState::Run if input.is_terminal() => {
            stop_pod(input, &mut plan, input.grace_deadline());
            remove_evicted(input, &mut plan);
        }
        DesiredPodState::Run if let Some(suspension) = input.state.suspension => {
            suspend_pod(input, &mut plan, suspension.deadline);
        }
        DesiredPodState::Run => plan_running(input, &mut plan),
        DesiredPodState::Stop { deadline } => {
            let is_stopped = stop_pod(input, &mut plan, deadline);
            if is_stopped && input.pod.metadata.deletion_timestamp.is_some() {
                push_unless_busy(input, &mut plan, PodOperationKey::Delete, PodAction::DeletePod);
            }
            remove_evicted(input, &mut plan);
        }
        DesiredPodState::Gone { deadline } => {
            let is_stopped = stop_pod(input, &mut plan, deadline);
            if is_stopped {
                remove_deleted_pod(input, &mut plan);
            }
        }
    }
    plan
}

/// Plans the actions for a pod that should be running.
fn plan_running(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    remove_old_instances(input, plan);
    remove_old_sandbox(input, plan);

    let is_mounted = input.state.volumes.is_mounted();
    if !is_mounted {
        change_volumes(input, plan, PodAction::Mount);
    }

    let may_start = restart_all::kill_superseded(input, plan);
    if !may_start {
        return;
    }

    // To save time, the sandbox is created while the volumes are being mounted. A user namespace has to wait,
    // because its ID mappings are allocated together with the pod's directory.
    if has_user_namespace(input.pod) && !is_mounted {
        return;
    }
    let Some(sandbox) = input.observed.ready_sandbox() else {
        create_sandbox(input, plan);
        return;
    };
    if !is_mounted {
        return;
    }

    // No event marks the end of a held status, so it takes a timer to report the exit.
    for instance in input.observed.containers() {
        if let Some(until) = status_held_until(input, instance) {
            plan.wake_at(until);
        }
    }

    restart::stop_ephemeral_with_last_app(input, plan);
    restart::stop_for_restart(input, plan);

    // Containers wait for the pod's cgroup, which must cover their limits, unless resizing it has failed.
    let is_resizing = plan_resize(input, plan);
    if !is_resizing || input.state.resize.error.is_some() {
        let is_initialized = start::init_containers(input, plan, &sandbox.id);
        if is_initialized {
            start::app_containers(input, plan, &sandbox.id);
        }
    }
    start::ephemeral_containers(input, plan, &sandbox.id);
}

/// Removes old container instances. Each container keeps its latest instance and the exited one before it, for
/// logs and `lastState`.
fn remove_old_instances(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    for container in input.containers {
        let earlier = input.observed.instances(container.name()).skip(1);
        let exited = earlier.filter(|instance| !is_alive(instance));

        for old in exited.skip(1) {
            if !input.state.operations.has_operation_on(old) {
                plan.actions.push(PodAction::RemoveContainer(old.id.clone()));
            }
        }
    }
}

/// Removes an old sandbox that has no containers left. Sandbox operations never overlap, so one is enough.
fn remove_old_sandbox(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    if input.state.operations.is_sandbox_busy() || input.state.operations.has_container_operation() {
        return;
    }

    let has_ready_sandbox = input.observed.ready_sandbox().is_some();
    for sandbox in input.observed.sandboxes().iter().skip(1) {
        // Without a ready sandbox, keep a sandbox that may still become ready. Dead sandboxes are removed
        // anyway, or they would pile up in a crash loop.
        if !has_ready_sandbox && sandbox.state != SandboxState::NotReady {
            continue;
        }

        let has_containers =
            input.observed.containers().iter().any(|instance| instance.sandbox == sandbox.id);
        if !has_containers {
            plan.actions.push(PodAction::RemoveSandbox(sandbox.id.clone()));
            return;
        }
    }
}

/// Plans an action on the pod's volumes, unless one is running or has just failed.
pub(super) fn change_volumes(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan, action: PodAction) {
    if input.state.operations.is_running(&PodOperationKey::Volumes) {
        return;
    }

    match input.state.volumes.retry_at {
        Some(retry_at) if retry_at > input.now => plan.wake_at(retry_at),
        _ => plan.actions.push(action),
    }
}

/// Creates a sandbox for a pod that has no ready one, after stopping the containers in broken sandboxes.
fn create_sandbox(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) {
    for instance in input.observed.containers().iter().filter(|instance| is_alive(instance)) {
        let request = ContainerStopRequest::for_termination(instance, input.grace_deadline());
        stop_container(input, plan, instance, request);
    }

    let removes_sandbox = plan.actions.iter().any(|action| matches!(action, PodAction::RemoveSandbox(_)));
    if !input.is_stopped() || input.state.operations.is_sandbox_busy() || removes_sandbox {
        return;
    }
    if let Some(retry_at) = input.state.sandbox.retry_at
        && retry_at > input.now
    {
        plan.wake_at(retry_at);
        return;
    }

    let attempt = input.observed.sandbox().map_or(0, |sandbox| sandbox.attempt + 1);
    plan.actions.push(PodAction::RunSandbox { attempt });
}

/// Resizes running containers in place, once those that restart for the resize have exited. Returns whether
/// anything remains to be resized.
fn plan_resize(input: &PodSyncInput<'_>, plan: &mut PodSyncPlan) -> bool {
    let changes = resize::in_place_resizes(input);
    if changes.is_empty() && !resize::pod_level_differs(input) {
        return false;
    }

    if !resize::awaits_restart(input) {
        push_unless_busy(input, plan, PodOperationKey::Resize, PodAction::Resize(changes));
    }
    true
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
