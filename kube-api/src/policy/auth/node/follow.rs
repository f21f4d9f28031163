//! The graph, kept up to date.

use std::collections::HashMap;
use std::hash::RandomState;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use kube_api_storage::cache::Entry;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::graph::{Graph, Thing, fact, outline};
use crate::catalog::Reader;
use crate::catalog::view::{KindName, Step, follow};

/// The kinds that matter, and which of their objects: a pod that is on no node gives nobody anything.
const KINDS: [(KindName, &str); 5] = [
    (("", "pods"), "fieldSelector=spec.nodeName!%3D"),
    (("", "persistentvolumes"), ""),
    (("storage.k8s.io", "volumeattachments"), ""),
    (("resource.k8s.io", "resourceslices"), ""),
    (("certificates.k8s.io", "podcertificaterequests"), ""),
];

/// How long a question waits for an object that would allow it. An agent hears of a pod when the graph does, and may be faster.
const LATE: Duration = Duration::from_millis(100);

/// A graph that follows the watch caches.
#[derive(Debug)]
pub(super) struct Relations {
    graph: RwLock<Graph>,
    /// The outlines of the objects that were looked at.
    outlines: Mutex<HashMap<Bytes, u64>>,
    state: RandomState,
    /// Told after every change.
    changed: watch::Sender<()>,
}

impl Relations {
    /// Begins to follow, until the registry is gone.
    pub(super) fn follow(reader: &Reader) -> Arc<Self> {
        let relations = Arc::new(Self {
            graph: RwLock::default(),
            outlines: Mutex::default(),
            state: RandomState::new(),
            changed: watch::Sender::new(()),
        });
        let steps = KINDS.into_iter().filter_map(|(kind, query)| {
            let (cache, filter) = reader.part(kind, "", query)?;
            let prefix = filter.prefix.clone();
            Some(follow(cache, filter).map(move |step| (kind.1, prefix.clone(), step)).boxed())
        });
        let (mut steps, stop) = (stream::select_all(steps.collect::<Vec<_>>()), reader.stop.clone());
        let followed = Arc::clone(&relations);
        let task = async move {
            while let Some((plural, prefix, step)) = steps.next().await {
                followed.take(plural, &prefix, step);
            }
        };
        tokio::spawn(async move { stop.run_until_cancelled(task).await });
        relations
    }

    fn take(&self, plural: &str, prefix: &Bytes, step: Step) {
        let put = |entry: &Entry| {
            let fact = fact(plural, &entry.object().stored).unwrap_or_else(|error| {
                tracing::error!(key = ?entry.key, %error, "node authorizer failed to decode stored object, granting no access through it");
                None
            });
            self.graph.write().set(&entry.key, fact);
        };
        match step {
            Step::Put(entry) if self.is_same(&entry) => return,
            Step::Put(entry) => put(&entry),
            Step::Gone(key) => {
                self.outlines.lock().remove(&key);
                self.graph.write().set(&key, None);
            }
            Step::All(entries) => {
                self.outlines.lock().retain(|key, _| !key.starts_with(prefix));
                let is_gone = |key: &Bytes| entries.binary_search_by(|entry| entry.key.cmp(key)).is_err();
                let known = self.graph.read().keys(prefix);
                known.iter().filter(|key| is_gone(key)).for_each(|key| self.graph.write().set(key, None));
                entries.iter().for_each(|entry| put(entry));
            }
        }
        self.changed.send_replace(());
    }

    /// Whether an object means what it meant when it was last looked at.
    fn is_same(&self, entry: &Entry) -> bool {
        let Some(outline) = outline(&entry.object().stored, &self.state) else { return false };
        self.outlines.lock().insert(entry.key.clone(), outline) == Some(outline)
    }

    /// Whether a thing has to do with a node, or will in a moment.
    pub(super) async fn reaches(&self, node: &str, thing: &Thing) -> bool {
        let mut changed = self.changed.subscribe();
        let reached = async {
            while !self.graph.read().reaches(node, thing) {
                if changed.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        tokio::time::timeout(LATE, reached).await.unwrap_or(false)
    }
}
