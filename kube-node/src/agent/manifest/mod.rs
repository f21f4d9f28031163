//! Static pods: pods that run without anybody else, from files of the node and from the program around the kubelet.
//!
//! Files are followed as people save them. One that cannot be read leaves what it said before as it was, and says nothing about other
//! files; the node's events tell what is wrong with it.

mod known;
mod pod;
#[cfg(test)]
mod tests;
mod texts;
mod validate;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::Pod;
use kube_node_host::sys::Events;
use tokio::sync::watch;

use self::{known::Known, texts::Texts};
use super::mirrors::name_of;
use crate::{
    Clock, Config,
    events::{Level, Recorder},
    log::Changes,
};

pub(super) use self::pod::given;

/// Static pods by namespace and name.
pub(super) type Statics = BTreeMap<(String, String), Arc<Pod>>;

/// How long files stay the same before they are taken for finished.
const SETTLED: Duration = Duration::from_millis(50);
/// How often to look whether they do; a file that changes all the time is taken as it is.
const LOOKS: usize = 20;

/// After which changes of a folder its files are read. A file that is being written is read once it is closed.
const CHANGES: Events = Events::Files;

/// Where static pods come from.
pub(super) struct Manifests {
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) events: Recorder,
    /// Those of the program around the kubelet.
    pub(super) given: Vec<Arc<Pod>>,
    pub(super) known: Known,
}

impl Manifests {
    /// The static pods as the files are now.
    pub(super) async fn look(&mut self) -> Statics {
        let texts = self.texts().await;
        self.take(texts)
    }

    /// Tells when the pods are others, at once where the kernel says that a file has changed. Does not return.
    pub(super) async fn follow(mut self, pods: watch::Sender<Statics>) {
        let Some(path) = self.config.static_pod_path.clone() else { return std::future::pending().await };
        loop {
            let folder = if path.is_file() { path.parent().unwrap_or(&path) } else { &path };
            // Watched before it is read, so that no change falls between. What cannot be watched, as a folder that is not there yet, is
            // looked at now and again.
            let changes = Changes::in_folder(folder, CHANGES);
            let texts = self.settled().await;
            let found = self.take(texts);
            pods.send_if_modified(|known| {
                let changed = *known != found;
                *known = found;
                changed
            });
            let changed = async {
                let told = match changes {
                    Ok(mut changes) => changes.next().await,
                    Err(error) => Err(error),
                };
                if told.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            let _unchanged = tokio::time::timeout(self.config.file_check, changed).await;
        }
    }

    /// What the files say when two looks have found the same.
    async fn settled(&self) -> Option<Texts> {
        let mut texts = self.texts().await;
        for _ in 0..LOOKS {
            tokio::time::sleep(SETTLED).await;
            let again = self.texts().await;
            let is_settled = again == texts;
            texts = again;
            if is_settled {
                break;
            }
        }
        texts
    }

    /// What the files say; nothing if the folder cannot be read, which is no reason to end anything.
    async fn texts(&self) -> Option<Texts> {
        let path: PathBuf = self.config.static_pod_path.clone()?;
        match tokio::task::spawn_blocking(move || texts::read(&path)).await.ok()? {
            Ok(texts) => Some(texts),
            Err(error) => {
                tracing::warn!(%error, "failed to read the static pod directory");
                None
            }
        }
    }

    fn take(&mut self, texts: Option<Texts>) -> Statics {
        let (node, now) = (&self.config.node_name, self.clock.now());
        for trouble in texts
            .map(|texts| self.known.take(texts, node, now, self.config.static_pod_validator))
            .unwrap_or_default()
        {
            tracing::warn!(trouble, "invalid static pod manifest");
            self.events.node(node, Level::Warning, "InvalidStaticPod", trouble);
        }
        let mut pods = self.known.pods();
        pods.extend(self.given.iter().map(|pod| (name_of(pod), Arc::clone(pod))));
        pods
    }
}
