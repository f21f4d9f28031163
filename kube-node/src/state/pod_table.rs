//! The table of the node's pods, shared by all kubelet components.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::Pod;
use parking_lot::RwLock;
use tokio::sync::Notify;

use crate::pod::{
    stored::{CachedPodFields, CompressiblePod},
    uid::PodUid,
};

/// The node's pods by UID.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodTable {
    pods: Arc<RwLock<BTreeMap<PodUid, CompressiblePod>>>,
    changed: Arc<Notify>,
}

impl PodTable {
    pub(crate) fn insert(&self, uid: PodUid, pod: Arc<Pod>) {
        self.pods.write().insert(uid, CompressiblePod::new(pod));
        self.changed.notify_one();
    }

    pub(crate) fn remove(&self, uid: &str) -> Option<CompressiblePod> {
        let removed = self.pods.write().remove(uid);
        if removed.is_some() {
            self.changed.notify_one();
        }
        removed
    }

    /// Waits until a pod has been added, updated or removed since the previous call returned. Supports only
    /// one waiter.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns the pods whose summary matches `predicate`, without deserializing them.
    pub(crate) fn matching(&self, predicate: impl Fn(&CachedPodFields) -> bool) -> Vec<CompressiblePod> {
        self.pods.read().values().filter(|pod| predicate(pod.summary())).cloned().collect()
    }

    pub(crate) fn get_stored(&self, uid: &str) -> Option<CompressiblePod> {
        self.pods.read().get(uid).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Pod>> {
        self.matching(|_| true).iter().map(CompressiblePod::get).collect()
    }

    pub(crate) fn get(&self, uid: &str) -> Option<Arc<Pod>> {
        self.get_stored(uid).map(|pod| pod.get())
    }

    /// Returns the most recently created pod with this namespace and name.
    pub(crate) fn find(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        let found = self.matching(|pod| pod.pod_ref.namespace == namespace && pod.pod_ref.name == name);
        found
            .iter()
            .map(CompressiblePod::get)
            .max_by_key(|pod| pod.metadata.creation_timestamp.as_ref().map(|t| t.0))
    }
}
