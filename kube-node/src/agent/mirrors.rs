//! Maintains a mirror pod in the API server for every static pod.
//!
//! The dispatcher records the static pods, and the mirror pods that its watch delivers. A separate loop sends
//! the requests, so that an unreachable API server does not delay any pod.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{
    Api, Client,
    api::{DeleteParams, PostParams, Preconditions},
    core::Status,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{manifest::StaticPods, namespaced_name::NamespacedName};
use crate::{
    Error, Result,
    pod::{
        mirror::{MirrorAction, build_mirror_pod, next_mirror_action, static_uid},
        uid::PodUidSet,
    },
    state::events::{KubeletEventRecorder, Level},
};

/// The delay before retrying a failed sync.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The delay before recreating a mirror pod that a user deleted. `kubectl delete` waits for the pod to
/// disappear and would mistake an immediate replacement for it.
const RECREATE_DELAY: Duration = Duration::from_secs(1);

/// Tracks static pods and their mirror pods. Clones share the same state.
#[derive(Clone, Default)]
pub(super) struct MirrorPodManager {
    state: Arc<Mutex<MirrorPodState>>,
    changed: Arc<Notify>,
}

#[derive(Default)]
struct MirrorPodState {
    static_pods: StaticPods,
    /// The static pods that run without a readable manifest, and keep their mirror pods.
    retained: PodUidSet,
    mirrors: BTreeMap<NamespacedName, Arc<Pod>>,
    /// The message of the last event for each mirror pod that the API server rejects.
    rejections: BTreeMap<NamespacedName, String>,
}

impl MirrorPodManager {
    /// Replaces the set of static pods that need mirror pods.
    pub(super) fn set_static_pods(&self, pods: StaticPods) {
        let mut state = self.state.lock();
        state.rejections.retain(|name, _| pods.contains_key(name));
        state.static_pods = pods;
        self.changed.notify_one();
    }

    /// Replaces the set of static pods whose mirror pods are left alone.
    pub(super) fn set_retained(&self, uids: PodUidSet) {
        self.state.lock().retained = uids;
        self.changed.notify_one();
    }

    /// Records a mirror pod that exists in the API server.
    pub(super) fn insert(&self, pod: Pod) {
        self.state.lock().mirrors.insert(NamespacedName::of(&pod), Arc::new(pod));
        self.changed.notify_one();
    }

    /// Forgets a mirror pod that was deleted from the API server.
    pub(super) fn remove(&self, pod: &Pod) {
        let mut state = self.state.lock();
        let name = NamespacedName::of(pod);
        // The watch may report the deletion after the replacement has been recorded under the same name.
        if state.mirrors.get(&name).is_some_and(|cached| cached.metadata.uid == pod.metadata.uid) {
            state.mirrors.remove(&name);
        }
        self.changed.notify_one();
    }

    /// Returns a static pod's mirror pod. A mirror of an earlier version of the pod has the same name but a
    /// stale status, and is ignored.
    pub(super) fn mirror_of(&self, pod: &Pod) -> Option<Arc<Pod>> {
        let mirror = self.state.lock().mirrors.get(&NamespacedName::of(pod)).cloned();
        mirror.filter(|mirror| static_uid(mirror) == pod.metadata.uid.as_deref())
    }

    /// Returns all mirror pods.
    pub(super) fn all(&self) -> Vec<Arc<Pod>> {
        self.state.lock().mirrors.values().cloned().collect()
    }

    /// Creates and deletes mirror pods to match the static pods, whenever either changes. Never returns.
    pub(super) async fn run(&self, client: &Client, node: &str, events: &KubeletEventRecorder) {
        loop {
            let succeeded = self.reconcile_all(client, node, events).await;
            tokio::select! {
                () = self.changed.notified() => {}
                () = tokio::time::sleep(RETRY_DELAY), if !succeeded => {}
            }
        }
    }

    /// Reconciles every mirror pod once. Returns `false` if a retry is needed.
    async fn reconcile_all(&self, client: &Client, node: &str, events: &KubeletEventRecorder) -> bool {
        let names: BTreeSet<NamespacedName> = {
            let state = self.state.lock();
            state.static_pods.keys().chain(state.mirrors.keys()).cloned().collect()
        };

        let mut succeeded = true;
        for name in names {
            if let Err(error) = self.reconcile(client, node, &name).await {
                tracing::debug!(pod = %name, %error, "failed to reconcile a mirror pod, retrying");
                self.report_rejection(name, &error, node, events);
                succeeded = false;
            }
        }
        succeeded
    }

    async fn reconcile(&self, client: &Client, node: &str, name: &NamespacedName) -> Result<()> {
        // The state is read again for each name, since it may have changed during the previous request.
        let (static_pod, mirror) = {
            let state = self.state.lock();
            (state.static_pods.get(name).cloned(), state.mirrors.get(name).cloned())
        };
        if mirror.as_deref().is_some_and(|mirror| self.is_retained(mirror)) {
            return Ok(());
        }

        match next_mirror_action(static_pod.as_deref(), mirror.as_deref()) {
            MirrorAction::Create if let Some(pod) = &static_pod => self.create(client, node, pod).await,
            MirrorAction::Delete if let Some(mirror) = &mirror => self.delete(client, mirror).await,
            _ => Ok(()),
        }
    }

    fn is_retained(&self, mirror: &Pod) -> bool {
        static_uid(mirror).is_some_and(|uid| self.state.lock().retained.contains(uid))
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
        if !is_rejection(status) {
            return;
        }

        let message = format!("failed to create the mirror pod of static pod {name}: {}", status.message);
        let previous = self.state.lock().rejections.insert(name, message.clone());
        if previous.as_ref() != Some(&message) {
            events.node(node, Level::Warning, "FailedMirrorPod", message);
        }
    }

    async fn create(&self, client: &Client, node: &str, pod: &Pod) -> Result<()> {
        // The Node owns the mirror pod, so its current UID is needed.
        let metadata = Api::<Node>::all(client.clone()).get_metadata(node).await?.metadata;
        let mirror = build_mirror_pod(pod, &Node { metadata, ..Node::default() });

        let pods: Api<Pod> = Api::namespaced(client.clone(), &NamespacedName::of(pod).namespace);
        let created = pods.create(&PostParams::default(), &mirror).await?;
        self.insert(created);
        Ok(())
    }

    async fn delete(&self, client: &Client, mirror: &Pod) -> Result<()> {
        let NamespacedName { namespace, name } = NamespacedName::of(mirror);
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

/// Returns whether the API server has refused a mirror pod, rather than failed to handle the request.
fn is_rejection(status: &Status) -> bool {
    match status.code {
        400 | 403 | 422 => true,
        // A 404 for the node itself is transient: it lasts only until the node has registered.
        404 => status.message.starts_with("namespaces "),
        _ => false,
    }
}
