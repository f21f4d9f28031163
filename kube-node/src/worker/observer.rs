//! Reads a pod's sandboxes and containers from the container runtime.
//!
//! A runtime event only wakes the worker. Its content is not used, so a lost event or a restarted kubelet needs
//! no special handling: each observation lists everything again.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::core::v1::Pod;

use super::{PodWorkerContext, tracked_pod::TrackedPod};
use crate::{
    Result,
    container::{instance_files, interruption, log},
    host::blocking::blocking,
    pod::{
        names,
        observed::ObservedPod,
        resize::adopted_resources,
        spec::{ContainerKind, pod_ref},
        uid::{container_filter, uid_of},
        worker_state::{ContainerHistory, PodWorkerState, StatusDetails},
    },
    seam::{ContainerId, ContainerState, ContainerStatus, Runtime, SandboxFilter},
    storage::volumes::PodDirs,
};

/// The maximum size in bytes of one container's termination message, as upstream.
const MAX_CONTAINER_MESSAGE_BYTES: usize = 4 << 10;
/// The delay before a runtime that did not respond is queried again.
const QUERY_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The number of a container's latest instances whose files are kept even if the runtime has removed them.
const KEPT_INSTANCES: u32 = 2;

/// Keeps the last observation of one pod.
#[derive(Default)]
pub(super) struct RuntimeObserver {
    observed: ObservedPod,
    /// The termination message of each container that has been seen to exit. It may be empty.
    termination_messages: BTreeMap<ContainerId, String>,
}

impl RuntimeObserver {
    pub(super) fn observed(&self) -> &ObservedPod {
        &self.observed
    }

    /// Observes the pod, retrying until the runtime responds, and updates what `state` knows from the runtime.
    /// Returns whether anything has changed that needs a sync.
    pub(super) async fn refresh(
        &mut self,
        context: &PodWorkerContext,
        pod: &TrackedPod,
        state: &mut PodWorkerState,
    ) -> bool {
        let observed = loop {
            match self.observe(context, pod, state).await {
                Ok(observed) => break observed,
                Err(error) => {
                    let pod = pod_ref(pod.current());
                    tracing::warn!(%pod, %error, "failed to query the container runtime, retrying");
                }
            }
            tokio::time::sleep(QUERY_RETRY_DELAY).await;
        };

        // Containers that had exited before the first observation are not new terminations.
        if state.has_observed {
            self.count_terminations(context, pod, &observed);
        }
        let has_changed = observed != self.observed;
        self.observed = observed;

        state.has_observed = true;
        state.containers.restore_restart_counts(pod.current(), &self.observed);
        let has_new_health = refresh_device_health(context, pod.current(), &mut state.details);
        has_changed || has_new_health
    }

    async fn observe(
        &mut self,
        context: &PodWorkerContext,
        pod: &TrackedPod,
        state: &mut PodWorkerState,
    ) -> Result<ObservedPod> {
        let runtime = &*context.runtime;
        let uid = uid_of(pod.current());
        let sandboxes = runtime.sandboxes(&SandboxFilter::of_pod(uid)).await?;
        let mut containers = runtime.containers(&container_filter(uid)).await?;

        // The order matters: an exited container counts as new until its termination message has been read.
        self.read_interruptions(&containers, &mut state.containers).await;
        self.add_termination_messages(&PodDirs::new(&context.config.root_dir, uid), &mut containers).await;
        fail_interrupted(pod, &state.containers, &mut containers);

        state.retain_containers(|id| containers.iter().any(|container| container.id == *id));
        adopt_container_resources(runtime, pod.current(), &containers, state).await;
        read_container_users(runtime, &containers, &mut state.details).await;
        recheck_absent_images(context, &mut state.containers).await;

        let observed = ObservedPod::new(sandboxes, containers);
        detect_recursive_read_only(runtime, pod, &observed, &mut state.details).await;
        self.remove_old_files(context, pod, &observed).await;
        if let Some(ready) = observed.ready_sandbox() {
            state.sandbox.ips.clone_from(&ready.ips);
        }
        Ok(observed)
    }

    /// Finds out which of the newly exited containers a node shutdown has stopped.
    async fn read_interruptions(&self, containers: &[ContainerStatus], history: &mut ContainerHistory) {
        for status in containers {
            if self.is_newly_exited(status) && interruption::is_recorded(status).await {
                history.interrupted.insert(status.id.clone());
            }
        }
    }

    /// Adds their termination messages to the exited containers. Each is read only once.
    async fn add_termination_messages(&mut self, dirs: &PodDirs, containers: &mut [ContainerStatus]) {
        for status in containers.iter_mut() {
            if self.is_newly_exited(status) {
                let message = read_termination_message(dirs, status).await;
                self.termination_messages.insert(status.id.clone(), message);
            }

            // Without a termination message, the runtime's own message stays.
            if has_exited(status)
                && let Some(message) = self.termination_messages.get(&status.id)
                && !message.is_empty()
            {
                status.message.clone_from(message);
            }
        }
        self.termination_messages.retain(|id, _| containers.iter().any(|container| container.id == *id));
    }

    fn is_newly_exited(&self, status: &ContainerStatus) -> bool {
        has_exited(status) && !self.termination_messages.contains_key(&status.id)
    }

    /// Counts the containers that have exited since the previous observation.
    fn count_terminations(&self, context: &PodWorkerContext, pod: &TrackedPod, observed: &ObservedPod) {
        let previous = self.observed.containers();
        for status in observed.containers() {
            if !has_exited(status) || previous.iter().any(|old| has_exited(old) && old.id == status.id) {
                continue;
            }

            let kind = match pod.container(&status.name).map(|container| container.kind) {
                Some(ContainerKind::Init | ContainerKind::Sidecar) => "init_container",
                Some(ContainerKind::Ephemeral) => "ephemeral_container",
                _ => "container",
            };
            context.metrics.record_termination(kind, status.exit_code, status.reason.as_str());
        }
    }

    /// Removes the files of container instances that the runtime no longer has, however and whenever they
    /// were removed.
    async fn remove_old_files(&self, context: &PodWorkerContext, pod: &TrackedPod, observed: &ObservedPod) {
        for container in pod.containers().iter() {
            let name = container.name();
            let existing = attempts(observed, name);
            let Some(&latest) = existing.first() else { continue };
            if latest < KEPT_INSTANCES || existing == attempts(&self.observed, name) {
                continue;
            }

            let identity = pod_ref(pod.current());
            instance_files::remove_instance_files(&context.config, &identity, name, move |attempt| {
                attempt <= latest - KEPT_INSTANCES && !existing.contains(&attempt)
            })
            .await;
        }
    }
}

fn has_exited(status: &ContainerStatus) -> bool {
    status.state == ContainerState::Exited
}

/// Returns the attempt numbers of a container's instances, latest first.
fn attempts(observed: &ObservedPod, name: &str) -> Vec<u32> {
    observed.instances(name).map(|instance| instance.attempt).collect()
}

/// Keeps containers that a node shutdown has stopped from counting as completed.
fn fail_interrupted(pod: &TrackedPod, history: &ContainerHistory, containers: &mut [ContainerStatus]) {
    for status in containers {
        if !history.interrupted.contains(&status.id) {
            continue;
        }

        // A container that restarts after a success runs again anyway.
        let has_succeeded = has_exited(status) && status.exit_code == 0;
        if has_succeeded && pod.container(&status.name).is_some_and(|spec| !spec.restarts_after(0)) {
            interruption::mark_failed(status);
        }
    }
}

/// Records the resources of running containers that this worker did not start.
async fn adopt_container_resources(
    runtime: &dyn Runtime,
    pod: &Pod,
    containers: &[ContainerStatus],
    state: &mut PodWorkerState,
) {
    for status in containers {
        if status.state != ContainerState::Running
            || state.operations.is_starting(&status.name)
            || state.resize.applied.contains_key(&status.id)
        {
            continue;
        }

        // Errors are ignored: the container may just have exited, and an unresponsive runtime is queried
        // again next time.
        let Ok(resources) = runtime.container_resources(&status.id).await else { continue };
        state.resize.applied.insert(status.id.clone(), adopted_resources(pod, status, resources.as_ref()));
    }
}

/// Reads the user of each container that has started, for the pod's status.
async fn read_container_users(
    runtime: &dyn Runtime,
    containers: &[ContainerStatus],
    details: &mut StatusDetails,
) {
    for status in containers {
        if status.state == ContainerState::Created || details.users.contains_key(&status.id) {
            continue;
        }

        // After an error, the next observation asks again.
        if let Ok(user) = runtime.container_user(&status.id).await {
            details.users.insert(status.id.clone(), user);
        }
    }
}

/// Ends the image pull backoff of containers whose image has appeared by other means.
async fn recheck_absent_images(context: &PodWorkerContext, history: &mut ContainerHistory) {
    for (name, image) in history.absent_images.clone() {
        if matches!(context.runtime.images().status(&image).await, Ok(Some(_))) {
            history.record_image_present(&name, context.clock.now());
        }
    }
}

/// Asks the runtime whether it supports recursive read-only mounts, if the status of a mount with
/// `recursiveReadOnly: IfPossible` depends on that.
async fn detect_recursive_read_only(
    runtime: &dyn Runtime,
    pod: &TrackedPod,
    observed: &ObservedPod,
    details: &mut StatusDetails,
) {
    if details.supports_recursive_read_only.is_some() || !has_optional_recursive_read_only(pod) {
        return;
    }

    // The support depends on the sandbox's runtime handler. After an error, the next observation asks again.
    let Some(sandbox) = observed.sandbox() else { return };
    let handler = sandbox.annotations.get(names::RUNTIME_HANDLER).map_or("", String::as_str);
    if let Ok(capabilities) = runtime.capabilities(handler).await {
        details.supports_recursive_read_only = Some(capabilities.recursive_read_only);
    }
}

fn has_optional_recursive_read_only(pod: &TrackedPod) -> bool {
    pod.containers()
        .iter()
        .flat_map(|container| container.spec.volume_mounts.iter().flatten())
        .any(|mount| mount.recursive_read_only.as_deref() == Some("IfPossible"))
}

/// Updates the health of the pod's devices and returns whether it changed. A pod that has released its
/// devices keeps their last known health.
fn refresh_device_health(context: &PodWorkerContext, pod: &Pod, details: &mut StatusDetails) -> bool {
    let mut health = context.devices.health(uid_of(pod));
    context.claims.add_health(pod, &mut health);

    let has_changed = !health.is_empty() && health != details.device_health;
    if has_changed {
        details.device_health = health;
    }
    has_changed
}

/// Reads an exited container's termination message. A message that cannot be read counts as empty.
async fn read_termination_message(dirs: &PodDirs, status: &ContainerStatus) -> String {
    let path = dirs.termination_log(&status.name, status.attempt);
    let policy = status.annotations.get(names::TERMINATION_MESSAGE_POLICY);
    let falls_back = policy.is_some_and(|policy| policy == "FallbackToLogsOnError") && status.exit_code != 0;
    let fallback_log = if falls_back { Some(status.log_path.clone()) } else { None };

    let read = blocking(move || {
        Ok(log::read_termination_message(&path, MAX_CONTAINER_MESSAGE_BYTES as u64, fallback_log.as_deref()))
    });
    let mut message = read.await.unwrap_or_default();
    message.truncate(message.floor_char_boundary(MAX_CONTAINER_MESSAGE_BYTES));
    message
}
