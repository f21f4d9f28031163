//! One sync of a pod: plan, report the status, and start the planned actions. It never waits.

use std::{sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

use super::PodWorker;
use crate::{
    config::PodFilesMode,
    pod::{
        plan::{DesiredPodState, PodAction, PodSyncInput, SyncKind, desired_state, plan},
        resize::{is_resize_in_progress, with_actual_resources},
        status::{self, NewerStatusFields},
        termination::{PodTermination, TerminationReason},
        uid::PodUid,
        worker_state::{PodOperationKey, StopCause},
    },
    seam::{ContainerId, ContainerState},
    state::termination_stages::PodTerminationStage,
    worker::{
        events,
        operations::{PodSnapshot, operation_key, perform, send_status},
        status_reporter::StatusStep,
    },
};

/// The resync interval of a pod that receives no updates.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// The resync interval of a pod in `ImagePullBackOff`, because its image may be loaded by other means.
const IMAGE_RESYNC_INTERVAL: Duration = Duration::from_secs(10);

impl PodWorker {
    /// Runs one sync. Returns the latest time for the next one, or `None` once the pod is fully removed.
    pub(super) fn sync(&mut self) -> Option<Instant> {
        let now = self.context.clock.now();
        self.handle_clock_step();
        self.handle_version_change();
        self.check_active_deadline(now);
        self.end_cancelled_suspension(now);

        let snapshot = self.snapshot(now);
        self.probes.sync(&snapshot, self.observer.observed(), &mut self.state);

        let desired = desired_state(&self.input(now), self.pod.deleted_at());
        let kind = SyncKind::of(&self.input(now), desired);
        self.state.is_stopping |= kind != SyncKind::Running || self.input(now).is_terminal();
        self.span.open(&self.context.tracer, &self.pod, kind);
        self.track_resize(now);

        // The plan comes before the status, which is held back while the plan still has work to do.
        let planned = plan(&self.input(now), desired);
        let held_until = self.status.held_until(&self.input(now), desired, &planned.actions);
        let is_reported = match held_until {
            Some(_) => false,
            None => self.report_status(&snapshot, desired, kind, now),
        };

        // Volumes stay up to date for as long as containers may read them, even while those are stopping.
        if kind != SyncKind::Terminated && self.state.suspension.is_none() {
            self.remount(&snapshot, now);
        }
        // A start may be in a long image pull or postStart hook, which must not delay the pod's termination.
        if kind != SyncKind::Running || self.state.suspension.is_some() {
            self.tasks.abort_starts();
        }
        let is_removed = planned.actions.contains(&PodAction::Forget);
        self.start_actions(&snapshot, planned.actions, is_reported, now);

        self.publish_stage(desired, is_reported, now);
        self.record_backoff_events(now);
        if self.state.operations.is_idle() {
            self.span.close();
        }

        if is_removed {
            return None;
        }
        Some(self.next_sync(planned.wake, held_until, now))
    }

    /// Ends all retry delays after the wall clock has jumped, since they were computed from the old time.
    fn handle_clock_step(&mut self) {
        let clock = self.context.clock;
        if clock.has_stepped_since(self.clock_step) {
            self.clock_step = clock.step();
            self.status.end_retry_delay();
            self.state.end_retry_delays(clock.now());
        }
    }

    /// Reports the fields that the API server dropped again once its version has changed.
    fn handle_version_change(&mut self) {
        let has_changed = self.status.set_server_minor(*self.context.emulated_minor.borrow());
        if has_changed {
            self.state.details.dropped_fields = NewerStatusFields::default();
        }
    }

    fn check_active_deadline(&mut self, now: Timestamp) {
        if self.active_deadline().is_some_and(|at| now >= at) && !self.input(now).is_terminal() {
            let message = "Pod was active on the node longer than the specified deadline".to_owned();
            self.terminate(PodTermination::new(TerminationReason::DeadlineExceeded, message));
        }
    }

    /// Lets a suspended pod run again after the node shutdown was cancelled, once it has stopped completely.
    fn end_cancelled_suspension(&mut self, now: Timestamp) {
        let is_cancelled = self.state.suspension.is_some_and(|suspension| suspension.is_cancelled);
        if is_cancelled && self.input(now).is_shut_down() {
            self.state.suspension = None;
        }
    }

    fn active_deadline(&self) -> Option<Timestamp> {
        let pod = self.pod.current();
        let limit = pod.spec.as_ref()?.active_deadline_seconds?;
        let start = pod.status.as_ref()?.start_time.as_ref()?.0;
        start.checked_add(SignedDuration::from_secs(limit)).ok()
    }

    fn snapshot(&self, now: Timestamp) -> PodSnapshot {
        let input = self.input(now);
        let running = input.observed.containers().iter().filter(|c| c.state == ContainerState::Running);
        let is_suspended = self.state.suspension.is_some();
        PodSnapshot {
            interrupted: if is_suspended { running.clone().cloned().collect() } else { Vec::new() },
            context: Arc::clone(&self.context),
            pod: Arc::clone(self.pod.current()),
            containers: Arc::clone(self.pod.containers()),
            sandbox: input.observed.ready_sandbox().cloned(),
            mounted: Arc::clone(&self.volumes.mounted),
            running: Arc::new(running.map(|c| (c.name.clone(), c.id.clone())).collect()),
            round: input.restart_round(),
            is_evicted: input.is_evicted(),
            actuated_pod: with_actual_resources(&input).map(Arc::new),
        }
    }

    /// Completes a resize once all containers run with their allocated resources.
    fn track_resize(&mut self, now: Timestamp) {
        let input = self.input(now);
        if self.state.is_stopping {
            self.state.resize.abandon();
        } else if is_resize_in_progress(&input) {
            self.state.resize.mark_in_progress(self.pod.current());
        } else if !is_restarting_any(&input)
            && let Some(event) = self.state.resize.complete()
        {
            events::record_resize(&self.context.events, &self.pod, event);
        }
    }

    /// Computes the pod's status and sends it if it has changed. Returns whether the API server already has it.
    fn report_status(
        &mut self,
        snapshot: &PodSnapshot,
        desired: DesiredPodState,
        kind: SyncKind,
        now: Timestamp,
    ) -> bool {
        let status = status::compute(
            &self.input(now),
            desired,
            kind == SyncKind::Terminated,
            &self.context.status_context,
        );
        self.pod.set_status(status);
        if let Some(registry) = &self.context.pod_registry {
            registry.publish(self.pod.current());
        }

        match self.status.next_step(&self.pod, now) {
            StatusStep::Done => true,
            StatusStep::Wait => false,
            StatusStep::Send { patch, is_terminal } => {
                self.tasks.spawn(None, send_status(snapshot.clone(), patch, is_terminal));
                false
            }
        }
    }

    fn remount(&mut self, snapshot: &PodSnapshot, now: Timestamp) {
        if self.state.volumes.needs_remount(self.volumes.mounted.resync_at, now)
            && !self.state.operations.is_running(&PodOperationKey::Volumes)
            && self.pod.deleted_at().is_none()
        {
            self.start_action(snapshot, PodOperationKey::Volumes, PodAction::Mount, now);
        }
    }

    /// Starts the planned actions that do not have to wait.
    fn start_actions(
        &mut self,
        snapshot: &PodSnapshot,
        actions: Vec<PodAction>,
        is_reported: bool,
        now: Timestamp,
    ) {
        self.state.operations.end_expired_delays(now);

        for action in actions {
            let Some(key) = operation_key(&action) else { continue };
            let must_wait = match &action {
                // The final status must be reported before the pod is deleted, if it can be.
                PodAction::DeletePod => !is_reported && !self.status.is_refused(),
                PodAction::Start { name, .. } => {
                    self.writes_files() && self.volumes.are_awaited_by(self.pod.current(), name)
                }
                _ => false,
            };
            if !must_wait && !self.state.operations.is_delayed(&key) {
                self.start_action(snapshot, key, action, now);
            }
        }
    }

    fn start_action(
        &mut self,
        snapshot: &PodSnapshot,
        key: PodOperationKey,
        action: PodAction,
        now: Timestamp,
    ) {
        self.state.operations.begin(key.clone());
        self.record_begin(&action, now);
        self.tasks.spawn(Some(key), self.span.get().instrument(perform(snapshot.clone(), action)));
    }

    /// Tells the part that an action concerns that it has begun.
    fn record_begin(&mut self, action: &PodAction, now: Timestamp) {
        let pod = self.pod.current();
        match action {
            PodAction::Mount => {
                self.state.volumes.begin_mount();
                // The watches take the kubelet's memory, so a pod that is over its budget gets none.
                if self.writes_files() && self.context.volumes.charge_spec(pod).is_ok() {
                    self.volumes.watch_sources(&self.context.objects, pod);
                }
            }
            PodAction::ReleaseVolumes => self.state.volumes.begin_release(),
            PodAction::RunSandbox { attempt: 1.. } => self.state.sandbox.record_replacement(now),
            PodAction::Start { name, .. } => {
                let max_backoff = self.context.config.max_container_restart_period;
                self.state.containers.begin_start(name, self.observer.observed(), max_backoff, now);
                self.state.resize.begin_start(pod, name);
            }
            PodAction::PreStop { id, grace, .. } => {
                self.state.containers.begin_pre_stop(id, grace_deadline(now, *grace));
            }
            PodAction::Stop { id, grace, replaced, .. } => {
                let cause = if *replaced { StopCause::Replacement } else { self.stop_cause(id) };
                self.state.containers.begin_stop(id, cause, grace_deadline(now, *grace));
            }
            _ => {}
        }
    }

    /// Returns why a container is stopped that no new instance replaces.
    fn stop_cause(&self, id: &ContainerId) -> StopCause {
        if self.state.probes.failure(id).is_some() {
            StopCause::FailedProbe
        } else if self.state.suspension.is_some() {
            StopCause::Shutdown
        } else {
            StopCause::Termination
        }
    }

    fn writes_files(&self) -> bool {
        self.context.config.files == PodFilesMode::Write
    }

    fn publish_stage(&mut self, desired: DesiredPodState, is_reported: bool, now: Timestamp) {
        let stage = termination_stage(&self.input(now), desired, is_reported);
        if self.stage != Some(stage) {
            self.stage = Some(stage);
            self.context.stages.set(PodUid::of(self.pod.current()), stage);
        }
    }

    fn record_backoff_events(&mut self, now: Timestamp) {
        if !self.state.is_stopping {
            let input = self.pod.input(self.observer.observed(), &self.state, now);
            self.backoff_events.record(&self.context.events, &input);
        }
    }

    /// Returns the earliest time that the plan or a part of the worker waits for, or else the periodic resync.
    fn next_sync(
        &self,
        planned_wake: Option<Timestamp>,
        status_held_until: Option<Timestamp>,
        now: Timestamp,
    ) -> Instant {
        let deadlines = [
            planned_wake,
            status_held_until,
            self.status.retry_at(),
            self.volumes.mounted.resync_at,
            self.state.volumes.retry_at,
            self.active_deadline(),
        ];
        let times = deadlines.into_iter().flatten().chain(self.state.operations.retry_times());
        // A time that has passed would wake the worker in a loop.
        let earliest = times.filter(|at| *at > now).min();

        let lacks_image = !self.state.containers.absent_images.is_empty();
        let interval = if lacks_image { IMAGE_RESYNC_INTERVAL } else { RESYNC_INTERVAL };
        let resync_at = Instant::now() + interval;
        earliest.map_or(resync_at, |at| self.context.clock.instant(at).min(resync_at))
    }
}

fn grace_deadline(now: Timestamp, grace: Duration) -> Timestamp {
    now + SignedDuration::try_from(grace).unwrap_or_default()
}

fn is_restarting_any(input: &PodSyncInput<'_>) -> bool {
    input.containers.iter().any(|container| is_restarting(input, container.name()))
}

/// Returns whether a container is being started or is about to be replaced by a new instance.
fn is_restarting(input: &PodSyncInput<'_>, name: &str) -> bool {
    let history = &input.state.containers;
    let is_replaced = input.observed.latest(name).is_some_and(|latest| history.replaced.contains(&latest.id));
    input.state.operations.is_starting(name) || (is_replaced && !history.start_failures.contains_key(name))
}

/// Returns how far the pod's termination has progressed. `is_reported` is whether the API server has the pod's
/// current status.
fn termination_stage(
    input: &PodSyncInput<'_>,
    desired: DesiredPodState,
    is_reported: bool,
) -> PodTerminationStage {
    let is_terminating = desired != DesiredPodState::Run || input.is_terminal();
    let is_suspended = input.state.suspension.is_some();
    let has_stopped = (is_terminating || is_suspended) && input.is_shut_down();
    if !has_stopped {
        return PodTerminationStage::Running;
    }

    // In a node shutdown, a CSI driver stops after the pods whose volumes it has to unmount. So a pod counts as
    // running until they are released, unless that has failed, which must not delay the shutdown.
    let volumes = &input.state.volumes;
    let has_release_failed = volumes.retry_at.is_some();
    if is_suspended && !volumes.is_released() && !has_release_failed {
        return PodTerminationStage::Running;
    }

    if !is_terminating {
        PodTerminationStage::Suspended { is_reported }
    } else if is_reported && volumes.is_unmounted() {
        PodTerminationStage::Settled
    } else {
        PodTerminationStage::Terminated
    }
}
