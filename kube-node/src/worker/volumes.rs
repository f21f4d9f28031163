//! A pod's mounted volumes, and the watches on the API objects behind them.

use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt};
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;

use crate::{
    pod::spec::pod_ref,
    state::objects::{ObjectWatch, ReferencedObjectManager},
    storage::volumes::{MountedVolumes, image_source, references},
};

#[derive(Default)]
pub(super) struct PodVolumes {
    /// The result of the last successful mount.
    pub(super) mounted: Arc<MountedVolumes>,
    sources: Vec<(Arc<ObjectWatch>, watch::Receiver<u64>)>,
}

impl PodVolumes {
    /// Starts to watch the ConfigMaps, Secrets and trust bundles of the pod's volumes, unless it already does.
    pub(super) fn watch_sources(&mut self, objects: &ReferencedObjectManager, pod: &Pod) {
        if !self.sources.is_empty() {
            return;
        }

        let namespace = pod_ref(pod).namespace;
        let watches = references(pod).into_iter().map(|source| objects.changes(&namespace, &source));
        self.sources = watches.map(|watch| (Arc::clone(&watch), watch.version.clone())).collect();
    }

    /// Waits until one of the watched objects changes.
    pub(super) async fn source_changed(&mut self) {
        let waiting = self.sources.iter_mut().map(|(_, version)| async {
            if version.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        });
        if waiting.len() == 0 || waiting.collect::<FuturesUnordered<_>>().next().await.is_none() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns whether this is an ephemeral container with a volume that is not set up yet.
    pub(super) fn are_awaited_by(&self, pod: &Pod, name: &str) -> bool {
        let mut ephemeral = pod.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
        let Some(container) = ephemeral.find(|container| container.name == name) else { return false };

        let mounts = container.volume_mounts.iter().flatten().map(|mount| &mount.name);
        let devices = container.volume_devices.iter().flatten().map(|device| &device.name);
        mounts.chain(devices).any(|volume| {
            !self.mounted.volumes.contains_key(volume)
                && !self.mounted.devices.contains_key(volume)
                && image_source(pod, volume).is_none()
        })
    }
}
