//! Watches the plugin registration directory.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use kube_node_host::sys::Events;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    Handler,
    greeting::{Handlers, attend},
    sockets::{Stamp, sockets},
};
use crate::{Error, Result, log::Changes, volumes::blocking};

/// The folder's name in the kubelet's.
const FOLDER: &str = "plugins_registry";
/// Between two looks into the folder, beside those after the kernel has told of a change.
const LOOK: Duration = Duration::from_secs(10);

/// After which changes of the folder it is looked at.
const CHANGES: Events = Events::Names;

/// A socket that is there, and who speaks with its plugin.
struct Attended {
    stamp: Stamp,
    gone: CancellationToken,
    attending: AbortOnDropHandle<()>,
}

/// Finds plugins, and hands them to their handlers.
pub(crate) struct Registry {
    folder: PathBuf,
    handlers: Arc<Handlers>,
    plugins: BTreeMap<PathBuf, Attended>,
}

impl Registry {
    /// Of a kubelet's folder `root`, with a handler for each type of plugin.
    pub(crate) fn new(
        root: &Path,
        handlers: impl IntoIterator<Item = (&'static str, Arc<dyn Handler>)>,
    ) -> Self {
        let handlers = Arc::new(handlers.into_iter().collect());
        Self { folder: root.join(FOLDER), handlers, plugins: BTreeMap::new() }
    }

    /// Follows the folder. Does not return.
    pub(crate) async fn follow(mut self) {
        loop {
            // Watched before it is read, so that no change falls between.
            let changes = self.watch().await;
            let folder = self.folder.clone();
            let doing = format!("read {}", folder.display());
            match blocking(move || sockets(&folder).map_err(Error::io(doing))).await {
                Ok(found) => self.take(found).await,
                Err(error) => tracing::warn!(%error, "failed to scan the plugin registration directory"),
            }
            let changed = async {
                let told = match changes {
                    Ok(mut changes) => changes.next().await,
                    Err(error) => Err(error),
                };
                if told.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            let _unchanged = tokio::time::timeout(LOOK, changed).await;
        }
    }

    async fn watch(&self) -> Result<Changes> {
        let folder = self.folder.clone();
        let make = move || {
            std::fs::create_dir_all(&folder).map_err(Error::io(format!("create {}", folder.display())))
        };
        blocking(make).await?;
        Changes::in_folder(&self.folder, CHANGES)
    }

    /// These are the sockets from now on.
    async fn take(&mut self, found: BTreeMap<PathBuf, Stamp>) {
        let is_gone = |path: &PathBuf, plugin: &mut Attended| found.get(path) != Some(&plugin.stamp);
        let gone: Vec<Attended> = self.plugins.extract_if(.., is_gone).map(|(_, plugin)| plugin).collect();
        for plugin in gone {
            plugin.gone.cancel();
            // Its successor may have the same name.
            let _ended = plugin.attending.await;
        }
        for (path, stamp) in found {
            if let Entry::Vacant(place) = self.plugins.entry(path) {
                let plugin = attended(place.key().clone(), stamp, Arc::clone(&self.handlers));
                place.insert(plugin);
            }
        }
    }
}

fn attended(socket: PathBuf, stamp: Stamp, handlers: Arc<Handlers>) -> Attended {
    let gone = CancellationToken::new();
    let told = gone.clone();
    let attending = tokio::spawn(async move { attend(&socket, &handlers, &told).await });
    Attended { stamp, gone, attending: AbortOnDropHandle::new(attending) }
}
