//! The pods of the node as everybody in the process may look at them.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use tokio::sync::Notify;

use crate::pod::kept::{Kept, Outline};

/// The node's pods by uid.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodTable {
    pods: Arc<RwLock<BTreeMap<String, Kept>>>,
    changed: Arc<Notify>,
}

impl PodTable {
    pub(crate) fn insert(&self, uid: &str, pod: Arc<Pod>) {
        self.pods.write().insert(uid.to_owned(), Kept::new(pod));
        self.changed.notify_one();
    }

    pub(crate) fn remove(&self, uid: &str) -> Option<Kept> {
        self.pods.write().remove(uid).inspect(|_| self.changed.notify_one())
    }

    /// Resolves when a pod has come, changed or gone since this last resolved. For one listener.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Some of them, none of which is decoded for this.
    pub(crate) fn those(&self, which: impl Fn(&Outline) -> bool) -> Vec<Kept> {
        self.pods.read().values().filter(|pod| which(pod.outline())).cloned().collect()
    }

    pub(crate) fn kept(&self, uid: &str) -> Option<Kept> {
        self.pods.read().get(uid).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Pod>> {
        self.those(|_| true).iter().map(Kept::get).collect()
    }

    pub(crate) fn get(&self, uid: &str) -> Option<Arc<Pod>> {
        self.kept(uid).map(|pod| pod.get())
    }

    /// The newest pod of this name.
    pub(crate) fn find(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        let found = self.those(|pod| pod.whose.namespace == namespace && pod.whose.name == name);
        found.iter().map(Kept::get).max_by_key(|pod| pod.metadata.creation_timestamp.as_ref().map(|t| t.0))
    }
}
