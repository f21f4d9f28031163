//! Caches which pod each container belongs to. That never changes while a container runs, and some runtimes
//! need one call per container to look it up.

use std::collections::HashMap;

use jiff::Timestamp;

use crate::{
    Result,
    pod::names,
    seam::{ContainerFilter, ContainerId, ContainerState, ContainerStats, ContainerStatus, PodRef, Runtime},
};

/// A container's pod, name, image and start time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CachedContainerInfo {
    pub(super) pod: PodRef,
    pub(super) name: String,
    pub(super) image: String,
    pub(super) start: Timestamp,
}

impl CachedContainerInfo {
    /// Extracts a container's pod, name, image and start time from its status. Returns `None` if it lacks the
    /// kubelet's labels.
    fn from_status(status: &ContainerStatus) -> Option<Self> {
        let label = |name| status.labels.get(name).cloned();
        Some(Self {
            pod: PodRef {
                namespace: label(names::POD_NAMESPACE)?,
                name: label(names::POD_NAME)?,
                uid: label(names::POD_UID)?,
            },
            name: label(names::CONTAINER_NAME)?,
            image: status.image.clone(),
            start: status.started_at.unwrap_or(status.created_at),
        })
    }
}

/// The containers that were running when the runtime was last listed.
#[derive(Debug, Default)]
pub(super) struct ContainerInfoCache(HashMap<ContainerId, Option<CachedContainerInfo>>);

impl ContainerInfoCache {
    /// Pairs each container stats entry with the container's pod, name, image and start time. Lists the
    /// runtime's containers again if an entry has an unknown container ID.
    pub(super) async fn identify(
        &mut self,
        runtime: &dyn Runtime,
        stats: Vec<ContainerStats>,
    ) -> Result<Vec<(CachedContainerInfo, ContainerStats)>> {
        if stats.iter().any(|stats| !self.0.contains_key(&stats.id)) {
            let running =
                ContainerFilter { state: Some(ContainerState::Running), ..ContainerFilter::default() };
            let running = runtime.containers(&running).await?;
            self.0 = running
                .iter()
                .map(|status| (status.id.clone(), CachedContainerInfo::from_status(status)))
                .collect();
            // Remember containers that exited after they were measured, so that they do not trigger another list.
            for entry in &stats {
                self.0.entry(entry.id.clone()).or_default();
            }
        }

        let mut identified = Vec::with_capacity(stats.len());
        for entry in stats {
            if let Some(Some(info)) = self.0.get(&entry.id) {
                identified.push((info.clone(), entry));
            }
        }
        Ok(identified)
    }
}
