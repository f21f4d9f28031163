//! Watches the plugin registration directory.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use kube_node_host::sys::InotifyEvents;
use kube_shared_base::next_poll;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    PluginHandler,
    registration::{PluginHandlers, run_plugin_registration},
    sockets::{SocketFileId, scan_sockets},
};
use crate::{
    Error, Result,
    host::{blocking::blocking, dir_watcher::DirWatcher, files::create_kubelet_dir},
};

/// The name of the plugin registration directory under the kubelet's root directory.
const REGISTRATION_DIR: &str = "plugins_registry";
/// The interval for rescanning the directory, in addition to scans on inotify events.
const RESCAN_INTERVAL: Duration = Duration::from_secs(10);

/// The inotify events that trigger a rescan of the directory.
const WATCHED_EVENTS: InotifyEvents = InotifyEvents::Names;

/// A discovered plugin socket, with the task that manages its registration.
struct WatchedPluginSocket {
    identity: SocketFileId,
    removed: CancellationToken,
    task: AbortOnDropHandle<()>,
}

/// Discovers kubelet plugins and passes them to their handlers.
pub(crate) struct PluginWatcher {
    dir: PathBuf,
    handlers: Arc<PluginHandlers>,
    plugins: BTreeMap<PathBuf, WatchedPluginSocket>,
}

impl PluginWatcher {
    /// Creates a watcher for the kubelet's `root` directory, with a handler for each plugin type.
    pub(crate) fn new(
        root: &Path,
        handlers: impl IntoIterator<Item = (&'static str, Arc<dyn PluginHandler>)>,
    ) -> Self {
        let handlers = Arc::new(handlers.into_iter().collect());
        Self { dir: root.join(REGISTRATION_DIR), handlers, plugins: BTreeMap::new() }
    }

    /// Watches the plugin registration directory. Never returns.
    pub(crate) async fn run(mut self) {
        loop {
            // Start watching before scanning, so that no change is missed.
            let changes = self.watch().await;
            let dir = self.dir.clone();
            let action = format!("read {}", dir.display());
            match blocking(move || scan_sockets(&dir).map_err(Error::io(action))).await {
                Ok(found) => self.reconcile(found).await,
                Err(error) => {
                    tracing::warn!(%error, "failed to scan the plugin registration directory, retrying");
                }
            }

            // A change and the timeout both lead to the next scan.
            let _ = tokio::time::timeout_at(next_poll(RESCAN_INTERVAL), wait_for_change(changes)).await;
        }
    }

    async fn watch(&self) -> Result<DirWatcher> {
        let dir = self.dir.clone();
        blocking(move || create_dirs(&dir)).await?;
        DirWatcher::for_dir(&self.dir, WATCHED_EVENTS)
    }

    /// Deregisters the plugins whose sockets were removed or replaced, and registers the new ones.
    async fn reconcile(&mut self, found: BTreeMap<PathBuf, SocketFileId>) {
        let removed: Vec<WatchedPluginSocket> = self
            .plugins
            .extract_if(.., |path, plugin| found.get(path) != Some(&plugin.identity))
            .map(|(_, plugin)| plugin)
            .collect();
        for plugin in removed {
            plugin.removed.cancel();
            // Wait for the deregistration, because a replacement plugin may have the same name.
            let _ended = plugin.task.await;
        }

        for (path, identity) in found {
            if let Entry::Vacant(slot) = self.plugins.entry(path) {
                let plugin = spawn_registration(slot.key().clone(), identity, Arc::clone(&self.handlers));
                slot.insert(plugin);
            }
        }
    }
}

fn create_dirs(registration_dir: &Path) -> Result<()> {
    std::fs::create_dir_all(registration_dir)
        .map_err(Error::io(format!("create {}", registration_dir.display())))?;

    // Node agents mount these as `hostPath` volumes that must exist.
    for name in ["plugins", "pods"] {
        let dir = registration_dir.with_file_name(name);
        create_kubelet_dir(&dir).map_err(Error::io(format!("create {}", dir.display())))?;
    }
    Ok(())
}

/// Waits until the directory changes. If watching it fails, this waits forever, so that the caller falls back to
/// polling instead of spinning.
async fn wait_for_change(watcher: Result<DirWatcher>) {
    let result = match watcher {
        Ok(mut watcher) => watcher.changed().await,
        Err(error) => Err(error),
    };
    if let Err(error) = result {
        tracing::debug!(%error, "failed to watch the plugin registration directory, polling it instead");
        std::future::pending::<()>().await;
    }
}

fn spawn_registration(
    socket: PathBuf,
    identity: SocketFileId,
    handlers: Arc<PluginHandlers>,
) -> WatchedPluginSocket {
    let removed = CancellationToken::new();
    let token = removed.clone();
    let task = tokio::spawn(async move { run_plugin_registration(&socket, &handlers, &token).await });
    WatchedPluginSocket { identity, removed, task: AbortOnDropHandle::new(task) }
}
