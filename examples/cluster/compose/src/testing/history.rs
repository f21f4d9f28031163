//! Records every change to an object.

use std::fmt;
use std::sync::Arc;

use futures::StreamExt;
use jiff::Timestamp;
use kube::Resource;
use kube::api::ApiResource;
use kube_api::Clock;
use kube_store::{Event, EventKind, KeyRange, Revision, WatchProgress, WatchRequest, WatchStream};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::watch;

use super::TestCluster;
use super::bounded_log::BoundedLog;
use super::wait::split_object_name;
use crate::{Cluster, Error, Result};

/// One change to an object; see [`TestCluster::history`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The store revision, which is also the object's `resourceVersion`.
    pub revision: Revision,
    /// The time on the cluster's clock.
    pub time: Timestamp,
    /// Whether the object was created, updated or deleted.
    pub action: ChangeAction,
    /// The object's kind, such as `Pod`.
    pub kind: String,
    /// The object's namespace; empty if it is cluster-scoped.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// The object in its storage version after the change, or its last state if it was deleted.
    pub object: Value,
}

/// The type of a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangeAction {
    /// The object was created.
    Created,
    /// The object was updated, or marked for deletion.
    Updated,
    /// The object was removed.
    Deleted,
}

impl TestCluster {
    /// Returns every change to an object since the cluster was started, by any client, in order. Objects that
    /// are encrypted at rest are left out.
    ///
    /// # Errors
    /// Returns an error after more changes than [`history_limit`](super::TestBuilder::history_limit), or if
    /// the store has failed.
    pub async fn history(&self) -> Result<Vec<Change>> {
        let head = self.store().head().await.map_err(Error::for_component("store"))?;
        let is_complete = tokio::time::timeout(self.timeout, self.history.reaches(head)).await;

        // A full log also ends the recording, and its error is the more useful one.
        let events = self.history.events.entries()?;
        if is_complete != Ok(true) && !self.assembly().supervisor().shutdown().is_cancelled() {
            return Err(Error::for_component("store")("the watch that records the history has failed"));
        }
        Ok(events.iter().filter_map(|(time, event)| Change::decode(*time, event)).collect())
    }

    /// Returns every state that an object has had, in order, including those too short for a wait to see. The
    /// states are in the storage version, and are not converted to that of `K`.
    ///
    /// # Errors
    /// Returns the errors of [`history`](Self::history), or an error if a state cannot be deserialized as `K`.
    pub async fn history_of<K>(&self, name: &str) -> Result<Vec<K>>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        self.typed_object(name).history().await
    }

    pub(super) async fn states(&self, resource: &ApiResource, name: &str) -> Result<Vec<Value>> {
        let (namespace, name) = split_object_name(name);

        let mut states = Vec::new();
        for change in self.history().await? {
            let is_of_kind = change.kind == resource.kind && change.group() == resource.group;
            if is_of_kind && change.is_named(namespace, name) && change.action != ChangeAction::Deleted {
                states.push(change.object);
            }
        }
        Ok(states)
    }
}

impl Change {
    /// Returns whether the object has `name`, and is either in `namespace` or cluster-scoped.
    pub(super) fn is_named(&self, namespace: &str, name: &str) -> bool {
        self.name == name && (self.namespace.is_empty() || self.namespace == namespace)
    }

    /// Returns `None` for a key that does not hold an object.
    fn decode(time: Timestamp, event: &Event) -> Option<Self> {
        let (action, stored) = match event.kind {
            EventKind::Delete => (ChangeAction::Deleted, event.prev.as_ref()?),
            EventKind::Put if event.prev.is_none() => (ChangeAction::Created, &event.kv),
            EventKind::Put => (ChangeAction::Updated, &event.kv),
        };

        let mut object = serde_json::from_slice::<Value>(&stored.value).ok()?;
        let kind = object["kind"].as_str()?.to_owned();
        let name = object["metadata"]["name"].as_str()?.to_owned();
        let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default().to_owned();

        // Objects are stored without their `resourceVersion`.
        let revision = event.kv.mod_revision;
        object["metadata"]["resourceVersion"] = revision.to_string().into();
        Some(Self { revision, time, action, kind, namespace, name, object })
    }

    fn group(&self) -> &str {
        let api_version = self.object["apiVersion"].as_str().unwrap_or_default();
        api_version.split_once('/').map_or("", |(group, _)| group)
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { time, action, kind, namespace, name, .. } = self;
        let slash = if namespace.is_empty() { "" } else { "/" };
        write!(f, "{time:.3} {action:?} {kind} {namespace}{slash}{name}")
    }
}

type EventLog = Arc<BoundedLog<(Timestamp, Event)>>;

/// Follows the store with a watch, because the store itself forgets its history after five minutes.
#[derive(Debug)]
pub(super) struct HistoryRecorder {
    events: EventLog,
    revision: watch::Receiver<Revision>,
    progress: WatchProgress,
}

impl HistoryRecorder {
    pub(super) async fn start(cluster: &Cluster, limit: usize) -> Result<Self> {
        let request = WatchRequest::new(KeyRange::All).with_prev();
        let stream = cluster.store().watch(request).await.map_err(Error::for_component("store"))?;
        let events = Arc::new(BoundedLog::new(limit));
        let progress = stream.progress();
        let (sender, revision) = watch::channel(stream.revision());
        let recording = record(stream, events.clone(), sender, cluster.clock());
        cluster.assembly().supervisor().spawn_until_shutdown("history", recording);
        Ok(Self { events, revision, progress })
    }

    /// Waits until `head` is recorded. Returns `false` if recording has ended before that.
    async fn reaches(&self, head: Revision) -> bool {
        self.progress.request();
        self.revision.clone().wait_for(|revision| *revision >= head).await.is_ok()
    }
}

async fn record(mut stream: WatchStream, events: EventLog, revision: watch::Sender<Revision>, clock: Clock) {
    while let Some(Ok(response)) = stream.next().await {
        for event in response.events {
            let has_room = events.push((clock.now(), event));
            if !has_room {
                return;
            }
        }
        revision.send_replace(response.revision);
    }
}
