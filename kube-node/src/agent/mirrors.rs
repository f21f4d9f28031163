//! Maintains a mirror pod in the API server for every static pod.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{
    Api, Client,
    api::{DeleteParams, PostParams, Preconditions},
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::manifest::StaticPods;
use crate::{
    Error, Result,
    pod::mirror::{MirrorAction, build_mirror_pod, next_mirror_action, static_uid},
    state::events::{KubeletEventRecorder, Level},
};

/// The delay before retrying a failed sync.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The delay before recreating a mirror pod that a user deleted. `kubectl delete` waits for the pod to
/// disappear and would mistake an immediate replacement for it.
const RECREATE_DELAY: Duration = Duration::from_secs(1);

/// A pod's namespace and name.
type NamespacedName = (String, String);

#[derive(Default)]
struct MirrorPodState {
    static_pods: StaticPods,
    /// The UIDs of static pods that run without a readable manifest, and keep their mirror pods.
    retained: BTreeSet<String>,
    mirrors: BTreeMap<NamespacedName, Arc<Pod>>,
    /// The last reported error for each mirror pod that the API server rejects.
    rejections: BTreeMap<NamespacedName, String>,
}

/// Tracks static pods and their mirror pods. Clones share the same state.
#[derive(Clone, Default)]
pub(super) struct MirrorPodManager {
    state: Arc<Mutex<MirrorPodState>>,
    changed: Arc<Notify>,
}

pub(super) fn name_of(pod: &Pod) -> NamespacedName {
    (pod.metadata.namespace.clone().unwrap_or_default(), pod.metadata.name.clone().unwrap_or_default())
}

impl MirrorPodManager {
    /// Replaces the set of static pods that need mirror pods.
    pub(super) fn set_static_pods(&self, pods: StaticPods) {
        let mut state = self.state.lock();
        state.rejections.retain(|name, _| pods.contains_key(name));
        state.static_pods = pods;
        self.changed.notify_one();
    }

    pub(super) fn set_retained(&self, uids: BTreeSet<String>) {
        self.state.lock().retained = uids;
        self.changed.notify_one();
    }

    /// Records a mirror pod that exists in the API server.
    pub(super) fn insert(&self, pod: Pod) {
        self.state.lock().mirrors.insert(name_of(&pod), Arc::new(pod));
        self.changed.notify_one();
    }

    /// Forgets a mirror pod that was deleted from the API server.
    pub(super) fn remove(&self, pod: &Pod) {
        let mut state = self.state.lock();
        let name = name_of(pod);
        if state.mirrors.get(&name).is_some_and(|cached| cached.metadata.uid == pod.metadata.uid) {
            state.mirrors.remove(&name);
        }
        self.changed.notify_one();
    }

    /// Returns a static pod's mirror pod. A mirror of an earlier version of the pod has the same name but a
    /// stale status, and is ignored.
    pub(super) fn mirror_of(&self, pod: &Pod) -> Option<Arc<Pod>> {
        let mirror = self.state.lock().mirrors.get(&name_of(pod)).cloned();
        mirror.filter(|mirror| static_uid(mirror) == pod.metadata.uid.as_deref())
    }

    /// Returns all mirror pods.
    pub(super) fn all(&self) -> Vec<Arc<Pod>> {
        self.state.lock().mirrors.values().cloned().collect()
    }

    /// Creates and deletes mirror pods to match the static pods, whenever either changes. Never returns.
    pub(super) async fn run(&self, client: &Client, node: &str, events: &KubeletEventRecorder) {
        loop {
            let succeeded = self.reconcile(client, node, events).await;
            tokio::select! {
                () = self.changed.notified() => {}
                () = tokio::time::sleep(RETRY_DELAY), if !succeeded => {}
            }
        }
    }

    /// Reconciles every mirror pod once. Returns `false` if a retry is needed.
    async fn reconcile(&self, client: &Client, node: &str, events: &KubeletEventRecorder) -> bool {
        let names: BTreeSet<NamespacedName> = {
            let state = self.state.lock();
            state.static_pods.keys().chain(state.mirrors.keys()).cloned().collect()
        };
        let mut succeeded = true;
        for name in names {
            let (static_pod, mirror) = {
                let state = self.state.lock();
                (state.static_pods.get(&name).cloned(), state.mirrors.get(&name).cloned())
            };
            if mirror
                .as_deref()
                .and_then(static_uid)
                .is_some_and(|uid| self.state.lock().retained.contains(uid))
            {
                continue;
            }
            let result =
                match (next_mirror_action(static_pod.as_deref(), mirror.as_deref()), static_pod, mirror) {
                    (MirrorAction::Create, Some(pod), _) => self.create(client, node, &pod).await,
                    (MirrorAction::Delete, _, Some(mirror)) => self.delete(client, &mirror).await,
                    _ => continue,
                };
            if let Err(error) = result {
                tracing::debug!(?name, %error, "mirror pod");
                self.report_rejection(name, &error, node, events);
                succeeded = false;
            }
        }
        succeeded
    }

    /// Emits one event when the API server rejects a mirror pod. Transient errors get no event.
    fn report_rejection(
        &self,
        name: NamespacedName,
        error: &Error,
        node: &str,
        events: &KubeletEventRecorder,
    ) {
        let Error::Api(source) = error else { return };
        let kube::Error::Api(status) = &**source else { return };
        let text = format!(
            "failed to create the mirror pod of static pod {}/{}: {}",
            name.0, name.1, status.message
        );
        // A 404 for the node itself is transient: it lasts only until the node has registered.
        let no_namespace = status.code == 404 && status.message.starts_with("namespaces ");
        if !(no_namespace || matches!(status.code, 400 | 403 | 422))
            || self.state.lock().rejections.get(&name) == Some(&text)
        {
            return;
        }
        self.state.lock().rejections.insert(name, text.clone());
        events.node(node, Level::Warning, "FailedMirrorPod", text);
    }

    async fn create(&self, client: &Client, node: &str, pod: &Pod) -> Result<()> {
        let metadata = Api::<Node>::all(client.clone()).get_metadata(node).await?.metadata;
        let node = Node { metadata, ..Node::default() };
        let pods: Api<Pod> = Api::namespaced(client.clone(), &name_of(pod).0);
        self.insert(pods.create(&PostParams::default(), &build_mirror_pod(pod, &node)).await?);
        Ok(())
    }

    async fn delete(&self, client: &Client, mirror: &Pod) -> Result<()> {
        let (namespace, name) = name_of(mirror);
        let pods: Api<Pod> = Api::namespaced(client.clone(), &namespace);
        let params = DeleteParams {
            grace_period_seconds: Some(0),
            preconditions: Some(Preconditions { uid: mirror.metadata.uid.clone(), resource_version: None }),
            ..DeleteParams::default()
        };
        match pods.delete(&name, &params).await {
            Ok(_) => {}
            // The mirror pod is already deleted or replaced; the watch delivers the current state.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
            Err(error) => return Err(error.into()),
        }
        self.remove(mirror);
        if mirror.metadata.deletion_timestamp.is_some() {
            tokio::time::sleep(RECREATE_DELAY).await;
        }
        Ok(())
    }
}
