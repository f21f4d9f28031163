//! Reads a pod's sandboxes and containers from the container runtime.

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
        worker_state::{ContainerHistory, PodWorkerState, StatusDetails},
    },
    seam::{ContainerFilter, ContainerId, ContainerState, ContainerStatus, Runtime, SandboxFilter},
    storage::volumes::PodDirs,
};

/// The maximum size in bytes of one container's termination message, as upstream.
const MAX_CONTAINER_MESSAGE_BYTES: usize = 4 << 10;
/// The delay before a runtime that did not respond is queried again.
const QUERY_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Keeps the last observation of one pod.
#[derive(Default)]
pub(super) struct RuntimeObserver {
    observed: ObservedPod,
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
                    tracing::warn!(pod = %pod_ref(pod.current()), %error, "failed to query the container runtime")
                }
            }
            tokio::time::sleep(QUERY_RETRY_DELAY).await;
        };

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
        let uid = pod_ref(pod.current()).uid;
        let sandboxes = runtime.sandboxes(&SandboxFilter::of_pod(uid.clone())).await?;
        let labels = BTreeMap::from([(names::POD_UID.to_owned(), uid.clone())]);
        let mut containers =
            runtime.containers(&ContainerFilter { labels, ..ContainerFilter::default() }).await?;
        self.read_interruptions(&containers, &mut state.containers).await;
        self.add_termination_messages(&PodDirs::new(&context.config.root_dir, &uid), &mut containers).await;
        fail_interrupted(pod, &state.containers, &mut containers);

        state.retain_containers(|id| containers.iter().any(|c| c.id == *id));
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
        for status in containers.iter().filter(|c| c.state == ContainerState::Exited) {
            let is_new = !self.termination_messages.contains_key(&status.id);
            if is_new && interruption::is_recorded(status).await {
                history.interrupted.insert(status.id.clone());
            }
        }
    }

    /// Adds their termination messages to the exited containers. Each is read only once.
    async fn add_termination_messages(&mut self, dirs: &PodDirs, containers: &mut [ContainerStatus]) {
        for status in containers.iter_mut().filter(|c| c.state == ContainerState::Exited) {
            if !self.termination_messages.contains_key(&status.id) {
                let message = read_termination_message(dirs, status).await;
                self.termination_messages.insert(status.id.clone(), message);
            }
            if let Some(message) = self.termination_messages.get(&status.id).filter(|text| !text.is_empty()) {
                status.message.clone_from(message);
            }
        }
        self.termination_messages.retain(|id, _| containers.iter().any(|c| c.id == *id));
    }

    /// Counts the containers that have exited since the previous observation.
    fn count_terminations(&self, context: &PodWorkerContext, pod: &TrackedPod, observed: &ObservedPod) {
        let is_exited = |c: &&ContainerStatus| c.state == ContainerState::Exited;
        for exited in observed.containers().iter().filter(is_exited) {
            if self.observed.containers().iter().filter(is_exited).any(|known| known.id == exited.id) {
                continue;
            }

            let kind = match pod.containers().iter().find(|c| c.name() == exited.name).map(|c| c.kind) {
                Some(ContainerKind::Init | ContainerKind::Sidecar) => "init_container",
                Some(ContainerKind::Ephemeral) => "ephemeral_container",
                _ => "container",
            };
            context.metrics.record_termination(kind, exited.exit_code, exited.reason.as_str());
        }
    }

    /// Removes the files of container instances that the runtime no longer has, however and whenever they
    /// were removed. The files of the last two instances are kept.
    async fn remove_old_files(&self, context: &PodWorkerContext, pod: &TrackedPod, observed: &ObservedPod) {
        for name in pod.containers().iter().map(|container| container.name()) {
            let attempts = |state: &ObservedPod| state.instances(name).map(|c| c.attempt).collect::<Vec<_>>();
            let existing = attempts(observed);
            let Some(&latest @ 2..) = existing.first() else { continue };

            if existing != attempts(&self.observed) {
                let is_obsolete = move |attempt| attempt < latest - 1 && !existing.contains(&attempt);
                let pod = pod_ref(pod.current());
                instance_files::remove_instance_files(&context.config, &pod, name, is_obsolete).await;
            }
        }
    }
}

/// Keeps containers that a node shutdown has stopped from counting as completed.
fn fail_interrupted(pod: &TrackedPod, history: &ContainerHistory, containers: &mut [ContainerStatus]) {
    for status in containers.iter_mut().filter(|c| history.interrupted.contains(&c.id)) {
        let has_succeeded = status.state == ContainerState::Exited && status.exit_code == 0;
        let spec = pod.containers().iter().find(|container| container.name() == status.name);
        if has_succeeded && spec.is_some_and(|spec| !spec.restarts_after(0)) {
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
    for status in containers.iter().filter(|c| c.state == ContainerState::Running) {
        if state.operations.is_starting(&status.name) || state.resize.applied.contains_key(&status.id) {
            continue;
        }

        // Errors are ignored: the container may just have exited, and an unresponsive runtime is queried
        // again next time.
        let Ok(resources) = runtime.container_resources(&status.id).await else { continue };
        state.resize.applied.insert(status.id.clone(), adopted_resources(pod, status, resources.as_ref()));
    }
}

async fn read_container_users(
    runtime: &dyn Runtime,
    containers: &[ContainerStatus],
    details: &mut StatusDetails,
) {
    for ContainerStatus { id, .. } in containers.iter().filter(|c| c.state != ContainerState::Created) {
        if !details.users.contains_key(id)
            && let Ok(user) = runtime.container_user(id).await
        {
            details.users.insert(id.clone(), user);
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

async fn detect_recursive_read_only(
    runtime: &dyn Runtime,
    pod: &TrackedPod,
    observed: &ObservedPod,
    details: &mut StatusDetails,
) {
    let mut mounts = pod.containers().iter().flat_map(|c| c.spec.volume_mounts.iter().flatten());
    let is_needed = mounts.any(|mount| mount.recursive_read_only.as_deref() == Some("IfPossible"));
    if !is_needed || details.supports_recursive_read_only.is_some() {
        return;
    }

    let Some(sandbox) = observed.sandbox() else { return };
    let handler = sandbox.annotations.get(names::RUNTIME_HANDLER).map_or("", String::as_str);
    let capabilities = runtime.capabilities(handler).await;
    details.supports_recursive_read_only = capabilities.ok().map(|found| found.recursive_read_only);
}

/// Updates the health of the pod's devices and returns whether it changed. A pod that has released its
/// devices keeps their last known health.
fn refresh_device_health(context: &PodWorkerContext, pod: &Pod, details: &mut StatusDetails) -> bool {
    let mut health = context.devices.health(pod.metadata.uid.as_deref().unwrap_or_default());
    context.claims.add_health(pod, &mut health);

    let has_changed = !health.is_empty() && health != details.device_health;
    if has_changed {
        details.device_health = health;
    }
    has_changed
}

async fn read_termination_message(dirs: &PodDirs, status: &ContainerStatus) -> String {
    let path = dirs.termination_log(&status.name, status.attempt);
    let policy = status.annotations.get(names::TERMINATION_MESSAGE_POLICY);
    let falls_back = policy.is_some_and(|policy| policy == "FallbackToLogsOnError") && status.exit_code != 0;
    let log = falls_back.then(|| status.log_path.clone());
    let read =
        move || Ok(log::read_termination_message(&path, MAX_CONTAINER_MESSAGE_BYTES as u64, log.as_deref()));

    let mut message = blocking(read).await.unwrap_or_default();
    message.truncate(message.floor_char_boundary(MAX_CONTAINER_MESSAGE_BYTES));
    message
}
