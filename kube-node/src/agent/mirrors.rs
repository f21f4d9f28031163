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

use super::manifest::Statics;
use crate::{
    Error, Result,
    events::{Level, Recorder},
    pod::mirror::{Step, mirror, static_uid, step},
};

/// How long a failed attempt is left alone.
const RETRY: Duration = Duration::from_secs(2);

/// How long there is none after somebody has deleted a mirror: `kubectl delete` waits until it is gone, and takes the next one for it.
const GAP: Duration = Duration::from_secs(1);

/// Namespace and name.
type Name = (String, String);

#[derive(Default)]
struct State {
    wanted: Statics,
    mirrors: BTreeMap<Name, Arc<Pod>>,
    /// Why the API server refuses to show some, as it was told.
    refused: BTreeMap<Name, String>,
}

/// Static pods and their mirrors. Clones share what they know.
#[derive(Clone, Default)]
pub(super) struct Mirrors {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
}

pub(super) fn name_of(pod: &Pod) -> Name {
    (pod.metadata.namespace.clone().unwrap_or_default(), pod.metadata.name.clone().unwrap_or_default())
}

impl Mirrors {
    /// These are the static pods from now on.
    pub(super) fn want(&self, pods: Statics) {
        let mut state = self.state.lock();
        state.refused.retain(|name, _| pods.contains_key(name));
        state.wanted = pods;
        self.changed.notify_one();
    }

    /// The API server has this mirror.
    pub(super) fn show(&self, pod: Pod) {
        self.state.lock().mirrors.insert(name_of(&pod), Arc::new(pod));
        self.changed.notify_one();
    }

    /// The API server does not have this mirror any more.
    pub(super) fn hide(&self, pod: &Pod) {
        let (mut state, name) = (self.state.lock(), name_of(pod));
        if state.mirrors.get(&name).is_some_and(|known| known.metadata.uid == pod.metadata.uid) {
            state.mirrors.remove(&name);
        }
        self.changed.notify_one();
    }

    /// The mirror of a static pod. That of its predecessor has the same name and another pod's status.
    pub(super) fn of(&self, pod: &Pod) -> Option<Arc<Pod>> {
        let mirror = self.state.lock().mirrors.get(&name_of(pod)).cloned();
        mirror.filter(|mirror| static_uid(mirror) == pod.metadata.uid.as_deref())
    }

    /// All mirrors.
    pub(super) fn all(&self) -> Vec<Arc<Pod>> {
        self.state.lock().mirrors.values().cloned().collect()
    }

    /// Creates and deletes mirrors until they are what they should be, again whenever something changes. Does not return.
    pub(super) async fn keep(&self, client: &Client, node: &str, events: &Recorder) {
        loop {
            let well = self.round(client, node, events).await;
            tokio::select! {
                () = self.changed.notified() => {}
                () = tokio::time::sleep(RETRY), if !well => {}
            }
        }
    }

    /// One look at every name; false when something has to be tried again.
    async fn round(&self, client: &Client, node: &str, events: &Recorder) -> bool {
        let names: BTreeSet<Name> = {
            let state = self.state.lock();
            state.wanted.keys().chain(state.mirrors.keys()).cloned().collect()
        };
        let mut well = true;
        for name in names {
            let (wanted, mirror) = {
                let state = self.state.lock();
                (state.wanted.get(&name).cloned(), state.mirrors.get(&name).cloned())
            };
            let done = match (step(wanted.as_deref(), mirror.as_deref()), wanted, mirror) {
                (Step::Create, Some(pod), _) => self.create(client, node, &pod).await,
                (Step::Delete, _, Some(mirror)) => self.delete(client, &mirror).await,
                _ => continue,
            };
            if let Err(error) = done {
                tracing::debug!(?name, %error, "mirror pod");
                self.complain(name, &error, node, events);
                well = false;
            }
        }
        well
    }

    /// Tells once that a pod runs and can't be shown. What passes by itself is not worth an event.
    fn complain(&self, name: Name, error: &Error, node: &str, events: &Recorder) {
        let Error::Api(source) = error else { return };
        let kube::Error::Api(status) = &**source else { return };
        let text = format!(
            "failed to create the mirror pod of static pod {}/{}: {}",
            name.0, name.1, status.message
        );
        // The node itself is not found until it has registered.
        let no_namespace = status.code == 404 && status.message.starts_with("namespaces ");
        if !(no_namespace || matches!(status.code, 400 | 403 | 422))
            || self.state.lock().refused.get(&name) == Some(&text)
        {
            return;
        }
        self.state.lock().refused.insert(name, text.clone());
        events.node(node, Level::Warning, "FailedMirrorPod", text);
    }

    async fn create(&self, client: &Client, node: &str, pod: &Pod) -> Result<()> {
        let metadata = Api::<Node>::all(client.clone()).get_metadata(node).await?.metadata;
        let node = Node { metadata, ..Node::default() };
        let pods: Api<Pod> = Api::namespaced(client.clone(), &name_of(pod).0);
        self.show(pods.create(&PostParams::default(), &mirror(pod, &node)).await?);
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
            // Another one has taken its place, or none has: the watch tells.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
            Err(error) => return Err(error.into()),
        }
        self.hide(mirror);
        if mirror.metadata.deletion_timestamp.is_some() {
            tokio::time::sleep(GAP).await;
        }
        Ok(())
    }
}
