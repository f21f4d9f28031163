//! A pod's mounted volumes, and the watches on the API objects behind them.

use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt};
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;

use crate::{
    state::objects::{ObjectWatch, ReferencedObjectManager},
    storage::volumes::{MountedVolumes, image_source, references},
};

/// The volumes of one pod.
#[derive(Default)]
pub(super) struct PodVolumes {
    /// The result of the last successful mount.
    pub(super) mounted: Arc<MountedVolumes>,
    sources: Vec<WatchedSource>,
}

/// An API object from which a volume gets its content.
struct WatchedSource {
    /// Keeps the watch running. All pods that use the object share it.
    _watch: Arc<ObjectWatch>,
    version: watch::Receiver<u64>,
}

impl PodVolumes {
    /// Starts to watch the ConfigMaps, Secrets and trust bundles of the pod's volumes, unless it already does.
    pub(super) fn watch_sources(&mut self, objects: &ReferencedObjectManager, pod: &Pod) {
        if !self.sources.is_empty() {
            return;
        }

        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        self.sources = references(pod)
            .into_iter()
            .map(|source| WatchedSource::new(objects.changes(namespace, &source)))
            .collect();
    }

    /// Waits until one of the watched objects changes. Stays pending if there are none.
    pub(super) async fn source_changed(&mut self) {
        if self.sources.is_empty() {
            return std::future::pending().await;
        }

        let mut changes = FuturesUnordered::new();
        for source in &mut self.sources {
            changes.push(source.changed());
        }
        changes.next().await;
    }

    /// Returns whether this is an ephemeral container with a volume that is not set up yet.
    pub(super) fn are_awaited_by(&self, pod: &Pod, name: &str) -> bool {
        let ephemeral = pod.spec.as_ref().and_then(|spec| spec.ephemeral_containers.as_deref());
        let Some(container) = ephemeral.unwrap_or_default().iter().find(|container| container.name == name)
        else {
            return false;
        };

        let mounts = container.volume_mounts.iter().flatten().map(|mount| &mount.name);
        let devices = container.volume_devices.iter().flatten().map(|device| &device.name);
        mounts.chain(devices).any(|volume| !self.is_set_up(pod, volume))
    }

    /// An image volume needs no setup, because the runtime mounts it.
    fn is_set_up(&self, pod: &Pod, volume: &str) -> bool {
        self.mounted.volumes.contains_key(volume)
            || self.mounted.devices.contains_key(volume)
            || image_source(pod, volume).is_some()
    }
}

impl WatchedSource {
    fn new(watch: Arc<ObjectWatch>) -> Self {
        Self { version: watch.version.clone(), _watch: watch }
    }

    async fn changed(&mut self) {
        // A watch that has ended would otherwise wake the worker in a loop.
        if self.version.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
