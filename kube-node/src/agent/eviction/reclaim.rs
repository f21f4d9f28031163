//! Reclaims disk space without evicting pods, and checks whether an evicted pod still uses any.

use k8s_openapi::api::core::v1::Pod;

use super::EvictionManager;
use crate::{
    Result,
    agent::logs,
    container::instance_files::remove_instance_files,
    host::blocking::blocking,
    pod::{
        config::log_dir, mirror::is_static, observed::ObservedPod, phase::is_pod_terminal, spec::pod_ref,
        status::reported_container_status, uid::container_filter,
    },
    seam::{ContainerState, ContainerStatus, PodRef},
    storage::volumes::PodDirs,
};

impl EvictionManager {
    /// Removes dead containers and their logs.
    pub(super) async fn remove_dead_containers(&self) {
        for pod in self.table.all() {
            if let Err(error) = self.remove_dead_containers_of(&pod).await {
                tracing::warn!(pod = %pod_ref(&pod), %error, "failed to remove dead containers, skipping the pod");
            }
        }
    }

    async fn remove_dead_containers_of(&self, pod: &Pod) -> Result<()> {
        let owner = pod_ref(pod);
        let containers = self.runtime.containers(&container_filter(&owner.uid)).await?;
        let observed = ObservedPod::new(Vec::new(), containers);

        // Keep a finished static pod's containers: after a kubelet restart, they are the only record that the
        // pod has run.
        let is_finished = is_pod_terminal(pod) && self.stages.is_settled(&owner.uid) && !is_static(pod);
        for container in observed.containers() {
            let is_dead = container.state == ContainerState::Exited
                && (is_finished || is_replaced(pod, &observed, container));
            if !is_dead {
                continue;
            }

            self.runtime.remove_container(&container.id).await?;
            let last = container.attempt;
            remove_instance_files(&self.config, &owner, &container.name, move |attempt| attempt <= last)
                .await;
        }
        Ok(())
    }

    /// Removes deleted pods' logs at once. Without disk pressure, they stay until the next orphan cleanup.
    pub(super) async fn remove_logs_of_deleted_pods(&self) {
        match self.ownership.inventory().await {
            Ok(inventory) => {
                logs::remove_orphans(inventory.logs_of_gone_pods(|uid| self.table.get_stored(uid).is_some()));
            }
            Err(error) => tracing::warn!(%error, "failed to look for the logs of deleted pods, keeping them"),
        }
    }

    /// Returns whether any containers, logs or volumes of a pod remain. An error counts as `true`.
    pub(super) async fn has_leftovers(&self, pod: &PodRef) -> bool {
        let containers = self.runtime.containers(&container_filter(&pod.uid)).await;
        if !containers.is_ok_and(|containers| containers.is_empty()) {
            return true;
        }

        let pod_dir = PodDirs::new(&self.config.root_dir, &pod.uid).root().to_owned();
        let logs = log_dir(&self.config.log_dir, pod);
        blocking(move || Ok(pod_dir.exists() || logs.exists())).await.unwrap_or(true)
    }
}

/// Returns whether a newer instance of a container has finished starting, so that the pod's phase no longer
/// depends on the old instance.
fn is_replaced(pod: &Pod, observed: &ObservedPod, container: &ContainerStatus) -> bool {
    let Some(latest) = observed.latest(&container.name) else { return false };
    if latest.attempt <= container.attempt {
        return false;
    }

    let reported = reported_container_status(pod, &latest.id.0).and_then(|status| status.state.as_ref());
    latest.state == ContainerState::Exited || reported.is_some_and(|state| state.running.is_some())
}
