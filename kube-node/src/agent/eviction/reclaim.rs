//! Frees disk space without evicting a pod, and tells whether an evicted pod still takes any.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::Pod;

use super::Evictor;
use crate::{
    Result, container_files,
    pod::{
        config::log_dir, mirror::is_static, names, observed::Observed, phase::is_over, spec::pod_ref,
        status::reported,
    },
    seam::{ContainerFilter, ContainerState, ContainerStatus, PodRef},
    volumes::{PodDirs, blocking},
};

impl Evictor {
    /// Removes dead containers with their logs.
    pub(super) async fn remove_dead_containers(&self) {
        for pod in self.table.all() {
            if let Err(error) = self.remove_dead_containers_of(&pod).await {
                tracing::warn!(pod = %pod_ref(&pod), %error, "failed to remove dead containers");
            }
        }
    }

    async fn remove_dead_containers_of(&self, pod: &Arc<Pod>) -> Result<()> {
        let owner = pod_ref(pod);
        let observed = Observed::new(Vec::new(), self.containers_of(&owner).await?);
        // After a restart only its containers tell that a static pod has run.
        let is_finished = is_over(pod) && self.stages.is_settled(&owner.uid) && !is_static(pod);
        let exited = observed.containers().iter().filter(|c| c.state == ContainerState::Exited);
        for container in exited.filter(|c| is_finished || is_replaced(pod, &observed, c)) {
            self.runtime.remove_container(&container.id).await?;
            let last = container.attempt;
            container_files::remove_runs(&self.config, &owner, &container.name, move |run| run <= last).await;
        }
        Ok(())
    }

    /// Whether containers, logs or volumes of a pod remain. "Cannot tell" counts as yes.
    pub(super) async fn has_leftovers(&self, pod: &PodRef) -> bool {
        let dirs = [
            PodDirs::new(&self.config.root_dir, &pod.uid).root().to_owned(),
            log_dir(&self.config.log_dir, pod),
        ];
        !self.containers_of(pod).await.is_ok_and(|containers| containers.is_empty())
            || blocking(move || Ok(dirs.iter().any(|dir| dir.exists()))).await.unwrap_or(true)
    }

    async fn containers_of(&self, pod: &PodRef) -> Result<Vec<ContainerStatus>> {
        let labels = BTreeMap::from([(names::POD_UID.to_owned(), pod.uid.clone())]);
        self.runtime.containers(&ContainerFilter { labels, ..ContainerFilter::default() }).await
    }
}

/// Whether a newer instance of a container has finished starting, so that the pod's phase no longer depends on this one.
fn is_replaced(pod: &Pod, observed: &Observed, container: &ContainerStatus) -> bool {
    observed.latest(&container.name).filter(|latest| latest.attempt > container.attempt).is_some_and(
        |latest| {
            let state = reported(pod, &latest.id.0).and_then(|status| status.state.as_ref());
            latest.state == ContainerState::Exited || state.is_some_and(|state| state.running.is_some())
        },
    )
}
