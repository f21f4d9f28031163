//! Reclaims disk space without evicting pods, and checks whether an evicted pod still uses any.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::Pod;

use super::EvictionManager;
use crate::{
    Result,
    agent::logs,
    container::instance_files,
    host::blocking::blocking,
    pod::{
        config::log_dir, mirror::is_static, names, observed::ObservedPod, phase::is_pod_terminal,
        spec::pod_ref, status::reported_container_status,
    },
    seam::{ContainerFilter, ContainerState, ContainerStatus, PodRef, Runtime},
    storage::volumes::PodDirs,
};

impl EvictionManager {
    /// Removes dead containers and their logs.
    pub(super) async fn remove_dead_containers(&self) {
        for pod in self.table.all() {
            if let Err(error) = self.remove_dead_containers_of(&pod).await {
                tracing::warn!(pod = %pod_ref(&pod), %error, "failed to remove dead containers");
            }
        }
    }

    async fn remove_dead_containers_of(&self, pod: &Arc<Pod>) -> Result<()> {
        let owner = pod_ref(pod);
        let observed = ObservedPod::new(Vec::new(), pod_containers(&*self.runtime, &owner).await?);
        // Keep a finished static pod's containers: after a kubelet restart, they are the only record that the
        // pod has run.
        let is_finished = is_pod_terminal(pod) && self.stages.is_settled(&owner.uid) && !is_static(pod);
        let exited = observed.containers().iter().filter(|c| c.state == ContainerState::Exited);
        for container in exited.filter(|c| is_finished || is_replaced(pod, &observed, c)) {
            self.runtime.remove_container(&container.id).await?;
            let last = container.attempt;
            instance_files::remove_instance_files(&self.config, &owner, &container.name, move |run| {
                run <= last
            })
            .await;
        }
        Ok(())
    }

    /// Removes deleted pods' logs at once. Without disk pressure, they stay until the next orphan cleanup.
    pub(super) async fn remove_logs_of_deleted_pods(&self) {
        let inventory = match self.ownership.inventory().await {
            Ok(inventory) => inventory,
            Err(error) => return tracing::warn!(%error, "failed to look for the logs of deleted pods"),
        };

        logs::remove_orphans(inventory.logs_of_gone_pods(|uid| self.table.get_stored(uid).is_some()));
    }

    /// Returns whether any containers, logs or volumes of a pod remain. An error counts as `true`.
    pub(super) async fn has_leftovers(&self, pod: &PodRef) -> bool {
        let dirs = [
            PodDirs::new(&self.config.root_dir, &pod.uid).root().to_owned(),
            log_dir(&self.config.log_dir, pod),
        ];
        !pod_containers(&*self.runtime, pod).await.is_ok_and(|containers| containers.is_empty())
            || blocking(move || Ok(dirs.iter().any(|dir| dir.exists()))).await.unwrap_or(true)
    }
}

pub(super) async fn pod_containers(runtime: &dyn Runtime, pod: &PodRef) -> Result<Vec<ContainerStatus>> {
    let labels = BTreeMap::from([(names::POD_UID.to_owned(), pod.uid.clone())]);
    runtime.containers(&ContainerFilter { labels, ..ContainerFilter::default() }).await
}

/// Returns whether a newer instance of a container has finished starting, so that the pod's phase no longer
/// depends on the old instance.
fn is_replaced(pod: &Pod, observed: &ObservedPod, container: &ContainerStatus) -> bool {
    observed.latest(&container.name).filter(|latest| latest.attempt > container.attempt).is_some_and(
        |latest| {
            let state = reported_container_status(pod, &latest.id.0).and_then(|status| status.state.as_ref());
            latest.state == ContainerState::Exited || state.is_some_and(|state| state.running.is_some())
        },
    )
}
