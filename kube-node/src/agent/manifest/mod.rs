//! Static pods, which run without an API server. They come from manifest files on the node or from the
//! embedding application.
//!
//! Manifests are reloaded when they are saved. A manifest that cannot be read keeps its previous pods and
//! does not affect other files, and its error is reported as a node event. An empty file or a missing
//! directory stops no pod either.

mod cache;
mod error;
mod pod;
mod reader;
#[cfg(test)]
mod tests;
mod validate;

use std::{collections::BTreeMap, io::ErrorKind, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::Pod;
use kube_node_host::sys::InotifyEvents;
use tokio::sync::watch;

use self::{cache::ManifestCache, reader::ManifestContents};
use super::namespaced_name::NamespacedName;
use crate::{
    Clock, Config, Result,
    host::dir_watcher::DirWatcher,
    state::events::{KubeletEventRecorder, Level},
};

pub(super) use self::pod::embedded_static_pod;

/// How long manifests must stay unchanged to count as completely written.
const SETTLE_DELAY: Duration = Duration::from_millis(50);
/// The maximum number of rereads while waiting for manifests to settle. After that, a file that keeps
/// changing is used as it is.
const MAX_SETTLE_ATTEMPTS: usize = 20;

/// The inotify events that trigger a reload. A file that is being written is read once it is closed.
const WATCHED_EVENTS: InotifyEvents = InotifyEvents::Files;

pub(super) type StaticPods = BTreeMap<NamespacedName, Arc<Pod>>;

/// The result of reading the manifests.
#[derive(Clone, PartialEq)]
pub(super) struct DesiredStaticPods {
    pub(super) pods: StaticPods,
    /// False if the directory or a manifest could not be read, so that `pods` may lack a pod that is running.
    pub(super) is_complete: bool,
}

/// The source of static pods: manifest files, and pods from the embedding application.
pub(super) struct StaticPodSource {
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) events: KubeletEventRecorder,
    /// The static pods supplied by the embedding application.
    pub(super) embedded: Vec<Arc<Pod>>,
    pub(super) cache: ManifestCache,
}

impl StaticPodSource {
    /// Reads the manifests and returns the current static pods.
    pub(super) async fn load(&mut self) -> DesiredStaticPods {
        let texts = self.read_manifests().await;
        self.update(texts)
    }

    /// Publishes the static pods whenever they change, immediately if inotify reports a file change. Never returns.
    pub(super) async fn watch(mut self, pods: watch::Sender<DesiredStaticPods>) {
        let Some(path) = self.config.static_pod_path.clone() else { return std::future::pending().await };
        loop {
            // Start watching before reading, so that no change is missed.
            let dir = if path.is_file() { path.parent().unwrap_or(&path) } else { &path };
            let watcher = DirWatcher::for_dir(dir, WATCHED_EVENTS);

            let texts = self.read_until_settled().await;
            let latest = self.update(texts);
            pods.send_if_modified(|current| {
                let has_changed = *current != latest;
                *current = latest;
                has_changed
            });

            // A timeout leads to a reload too, which polls a directory that cannot be watched.
            let _unchanged = tokio::time::timeout(self.config.file_check, wait_for_change(watcher)).await;
        }
    }

    /// Reads the manifests repeatedly until two consecutive reads agree.
    async fn read_until_settled(&self) -> Option<ManifestContents> {
        let mut texts = self.read_manifests().await;
        for _ in 0..MAX_SETTLE_ATTEMPTS {
            tokio::time::sleep(SETTLE_DELAY).await;
            let again = self.read_manifests().await;
            if again == texts {
                break;
            }
            texts = again;
        }
        texts
    }

    /// Reads the manifests. Returns `None` if the directory is missing or unreadable, which must not stop any pod.
    async fn read_manifests(&self) -> Option<ManifestContents> {
        let Some(path) = self.config.static_pod_path.clone() else { return Some(ManifestContents::new()) };
        let is_single_file = self.cache.contains(&path) || reader::has_manifest_extension(&path);

        // If the blocking task fails, the directory counts as unreadable.
        match tokio::task::spawn_blocking(move || reader::read(&path)).await.ok()? {
            Ok(texts) => Some(texts),
            // The path names a manifest instead of a directory, and removing a manifest stops its pods.
            Err(error) if error.kind() == ErrorKind::NotFound && is_single_file => {
                Some(ManifestContents::new())
            }
            // Nodes without static pods often lack the directory.
            Err(error) if error.kind() == ErrorKind::NotFound && self.cache.pods().is_empty() => None,
            Err(error) => {
                tracing::warn!(%error, "failed to read the static pod directory, keeping its pods");
                None
            }
        }
    }

    /// Applies the result of [`read_manifests`](Self::read_manifests), and reports its new errors.
    fn update(&mut self, texts: Option<ManifestContents>) -> DesiredStaticPods {
        let mut is_complete = false;
        if let Some(texts) = texts {
            let node = &self.config.node_name;
            let messages = self.cache.update(texts, node, self.clock.now(), self.config.static_pod_validator);
            for message in messages {
                tracing::warn!(
                    error = message.as_str(),
                    "invalid static pod manifest, keeping the current pods"
                );
                self.events.node(node, Level::Warning, "InvalidStaticPod", message);
            }
            is_complete = self.cache.is_complete();
        }

        // The application's pods replace a manifest's pod of the same name.
        let mut pods = self.cache.pods();
        for pod in &self.embedded {
            pods.insert(NamespacedName::of(pod), Arc::clone(pod));
        }
        DesiredStaticPods { pods, is_complete }
    }
}

/// Waits for a change in the watched directory. Stays pending if it cannot be watched, for example because it
/// does not exist yet.
async fn wait_for_change(watcher: Result<DirWatcher>) {
    if let Ok(mut watcher) = watcher
        && watcher.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}
